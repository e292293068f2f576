# shellcheck shell=sh
# The image comes with a password that everybody knows. Before YaCy starts, the one given takes its place, else one
# that nobody knows; what a person has set in YaCy itself stays then. Both files hold it as an MD5 sum.
set -eu
cd /opt/yacy_search_server
password=${ADMIN_PASSWORD-}
unset ADMIN_PASSWORD

for file in defaults/yacy.init DATA/SETTINGS/yacy.conf; do
  [ -f "$file" ] || continue
  value() { sed -n "s/^$1=//p" "$file" | tr -d '\r'; }
  now=$(value adminAccountBase64MD5)
  if [ -n "$password" ]; then
    user=$(value adminAccountUserName) realm=$(value adminRealm)
    new=$(printf '%s:%s:%s' "${user:-admin}" "${realm:-YaCy}" "$password" | md5sum)
  else
    case "$now" in
      # "yacy", and "docker" of earlier images.
      MD5:8cffbc0d66567a0987a4aba1ec46d63c | MD5:e672161ffdce91be4678605f4f4e6786) ;;
      *) continue ;;
    esac
    new=$(head -c 32 /dev/urandom | md5sum)
  fi
  new=MD5:${new%% *}
  [ "$now" = "$new" ] || sed -i "s/^adminAccountBase64MD5=.*/adminAccountBase64MD5=$new/" "$file"
done

# Before the first start only the image has settings.
kept=DATA/SETTINGS
file=$kept/yacy.conf
[ -f "$file" ] || file=defaults/yacy.init
put() { if grep -q "^${1%%=*}=" "$file"; then sed -i "s|^${1%%=*}=.*|$1|" "$file"; else printf '\n%s\n' "$1" >>"$file"; fi; }
mkdir -p $kept

# The image would join the public network, whose peers learn what is searched. A network in home.yaml overrides this one.
[ "$file" != defaults/yacy.init ] || put network.unit.definition=defaults/yacy.network.webportal.unit

# YaCy stops its work by the machine's load, which filler raises although it yields. The first start sets one of these
# limits anew, so they are raised until the second. After that they are a person's.
if [ ! -e $kept/thermidor-load-raised ]; then
  sed -i -E 's/^([^#=]*_loadprereq|remotesearch\.maxload\.[^=]*)=.*/\1=1000.0/' "$file"
  [ "$file" = defaults/yacy.init ] || : >$kept/thermidor-load-raised
fi

# The crawler and the one for other peers each pause so long after a page. The settings from before come back when
# home.yaml no longer asks for it.
before=$kept/thermidor-before-contributing
if [ -n "${CONTRIBUTE_PAUSE_MS-}" ]; then
  # Only the public network has other peers. Later a person may choose another again.
  if [ ! -e $before ] || [ "$file" = defaults/yacy.init ]; then
    put network.unit.definition=defaults/yacy.network.freeworld.unit
  fi
  if [ ! -e $before ]; then
    { printf 'crawlResponse=false\nautocrawl=false\n'; grep -E '^(50_localcrawl|62_remotetriggeredcrawl)_busysleep=' "$file" || :; } >$before
  fi
  put crawlResponse=true
  put autocrawl=true
  put "50_localcrawl_busysleep=$CONTRIBUTE_PAUSE_MS"
  put "62_remotetriggeredcrawl_busysleep=$CONTRIBUTE_PAUSE_MS"
elif [ -e $before ]; then
  tr -d '\r' <$before | while read -r line; do put "$line"; done
  rm $before
fi
exec "$@"
