-- What Rspamd does with a message, by where it comes from. The daemon's files are read for each message, so that new
-- keys and accounts need no restart.

local logger = require 'rspamd_logger'
local lua_mime = require 'lua_mime'
local auth_results = require 'lua_auth_results'
local shorten_lines = dofile('/usr/share/thermidor/features/filter/long_lines.lua')

local CURRENT = '/run/thermidor/current/'
local SUFFIXES = '/usr/share/thermidor/features/filter/all-suffixes'
local PROBE = 'thermidor-probe'
local SPAM_HEADERS = {
  'X-Spam', 'X-Spam-Flag', 'X-Spam-Level', 'X-Spam-Score', 'X-Spam-Status', 'X-Spam-Verified-Sender', 'X-Spamd-Result',
}

local function read_pairs(name, pattern, into)
  for line in io.lines(CURRENT .. name) do
    local key, value = line:match(pattern)
    if key then into[key] = value end
  end
  return into
end

local function read_settings()
  return read_pairs('filter', '^(.-)=(.*)$', read_pairs('settings', '^(.-)=(.*)$', {}))
end

local function has_word(list, word)
  for one in (list or ''):gmatch('[^%s,]+') do
    if one == word then return true end
  end
  return false
end

-- The accounts that may send as an address, found as Postfix finds them for the envelope.
local function owners(address)
  local senders = read_pairs('senders', '^(%S+)%s+(.*)$', {})
  local name, domain = address:lower():match('^(.*)(@[^@]*)$')
  if not name then return nil end
  return senders[name .. domain] or senders[name:gsub('%+.*', '') .. domain] or senders[domain]
end

-- All addresses of all From: lines, as they are written.
local function authors(task)
  local found = {}
  for _, header in ipairs(task:get_header_full('From') or {}) do
    for _, one in ipairs(require('rspamd_parsers').parse_mail_address(header.value, task:get_mempool()) or {}) do
      local address, domain = (one.addr or ''):lower(), (one.domain or ''):lower()
      table.insert(found, { name = one.name or '', address = address, domain = domain })
    end
  end
  return found
end

-- Nothing for the empty sender of a bounce.
local function envelope_sender(task)
  local address = ((task:get_from({ 'smtp', 'orig' }) or {})[1] or {}).addr
  return address ~= '' and address or nil
end

local function is_own_recipient(to, settings)
  return has_word(settings.domains, (to.domain or ''):lower():gsub('%.$', ''))
end

-- The domain that signs for an author: his own, or for the host name the one above it.
local function signing_domain(author, settings)
  if has_word(settings.domains, author.domain) then return author.domain end
  if author.domain ~= settings.hostname then return nil end
  for domain in settings.domains:gmatch('%S+') do
    if author.domain:sub(-#domain - 1) == '.' .. domain then return domain end
  end
  return settings.domain
end

local function key(settings, domain)
  return { domain = domain, selector = settings.key .. '-rsa', key = CURRENT .. 'dkim-' .. settings.key .. '.rsa' }
end

-- Devices that know no domain write scanner@home.
local function is_real(domain)
  return domain:find('.', 1, true) ~= nil
end

local function is_leaving(task, settings)
  for _, to in ipairs(task:get_recipients('smtp') or {}) do
    if not is_own_recipient(to, settings) then return true end
  end
  return false
end

-- `author` replaces the message's From: line, if it is given.
local function sign(task, domain, settings, author)
  if not settings.key then return 'soft reject', 'The key for signing is being made: try again in a minute' end
  local replaced, remove, add = { From = author and { author } }, {}, {}
  if is_leaving(task, settings) then shorten_lines(task, replaced) end
  for name, values in pairs(replaced) do
    remove[name], add[name] = 0, {}
    for _, value in ipairs(values) do table.insert(add[name], { order = -1, value = value }) end
  end
  if next(replaced) then lua_mime.modify_headers(task, { remove = remove, add = add }, 'modern') end
  assert(rspamd_plugins.dkim.sign(task, key(settings, domain)), 'the key ' .. settings.key .. ' does not sign')
end

-- Other servers take mail only from a real domain, so a device's mail leaves under the address of its account. Returns
-- the new From: line, if it needs one.
local function replace_device(task, address)
  local sender = envelope_sender(task)
  if sender and not is_real(sender:match('[^@]*$')) then task:set_milter_reply({ change_from = address }) end
  local written = authors(task)
  if #written ~= 1 or is_real(written[1].domain) then return nil end
  local name = written[1].name ~= '' and written[1].name or written[1].address:gsub('@.*', '')
  name = name:gsub('[%c"\\]', '')
  name = name:find('[\128-\255]') and require('rspamd_util').mime_header_encode(name) or '"' .. name .. '"'
  return string.format('%s <%s>', name, address)
end

local function from_account(task, login, settings)
  local account, domain = login:lower():gsub('@.*', ''), nil
  -- The probe's mail stays here, and must not wait for the first key.
  if account == PROBE and not settings.key then return end
  local new_author = is_leaving(task, settings) and replace_device(task, account .. '@' .. settings.domain)
  if new_author then return sign(task, settings.domain, settings, new_author) end
  for _, author in ipairs(authors(task)) do
    if is_real(author.domain) then
      if author.address ~= 'thermidor@' .. settings.hostname and not has_word(owners(author.address), account) then
        local shown = author.address:gsub('[^%w@.+_=-]', '?'):sub(1, 100)
        return 'reject', 'From: ' .. shown .. ' is not an address of ' .. account
      end
      domain = domain or signing_domain(author, settings)
    end
  end
  if domain then return sign(task, domain, settings) end
end

-- Whether the server may write this author on a message of its own. A person's Sieve rules can name any.
local function is_own_author(author, sender)
  local name = author.address:match('^(.*)@')
  if not sender then return name == 'mailer-daemon' or name == 'postmaster' end
  if author.address == sender then return true end
  local allowed = owners(author.address)
  for account in (owners(sender) or ''):gmatch('[^%s,]+') do
    if has_word(allowed, account) then return true end
  end
  return false
end

local function from_server(task, settings)
  local automatic = task:get_header('Auto-Submitted') or ''
  local sender = automatic:match('^auto%-notified; owner%-email="(.-)"') or envelope_sender(task)
  sender = sender and sender ~= '' and sender:lower() or nil
  local written = authors(task)
  local domain = #written == 1 and signing_domain(written[1], settings)
  if domain and is_own_author(written[1], sender) then return sign(task, domain, settings) end
end

-- 'account', 'server' (written here), 'forwarded' (checked when it came), 'lan' or 'outside'.
local function origin(task)
  if task:get_user() then return 'account' end
  if tostring(task:get_request_header('MTA-Name')) == 'thermidor-itself' then
    for _, header in ipairs(task:get_header_full('Received') or {}) do
      if header.decoded:find('^from ') then return 'forwarded' end
    end
    return 'server'
  end
  local ip = task:get_from_ip()
  return ip and ip:is_valid() and ip:is_local() and 'lan' or 'outside'
end

-- Mail that is held for a friend, or handed over by one, is checked by its own home when that opens it.
local function is_passing(task, settings)
  for _, to in ipairs(task:get_recipients('smtp') or {}) do
    if is_own_recipient(to, settings) then return false end
  end
  return true
end

local function remove_forged(task, settings)
  local remove = {}
  for _, name in ipairs(settings.spam_filter and SPAM_HEADERS or {}) do remove[name] = 0 end
  -- Rspamd can't remove just some of a name.
  for _, header in ipairs(task:get_header_full('Authentication-Results') or {}) do
    if header.decoded:lower():find(settings.hostname, 1, true) then remove['Authentication-Results'] = 0 end
  end
  -- After an empty change Rspamd would drop all further ones.
  if next(remove) then lua_mime.modify_headers(task, { remove = remove }) end
end

-- Returns an action and its words, or nothing if the message is to be checked.
local function decide(task)
  local settings, from = read_settings(), origin(task)
  local action, words
  if from ~= 'server' and from ~= 'forwarded' then remove_forged(task, settings) end
  if from == 'outside' and settings.spam_filter and not is_passing(task, settings) then
    task:cache_set('thermidor_checked', settings)
    return nil
  elseif from == 'account' and settings.dkim then
    action, words = from_account(task, task:get_user(), settings)
  elseif from == 'server' and settings.dkim then
    action, words = from_server(task, settings)
  end
  return action or 'no action', words
end

rspamd_config:register_symbol({
  name = 'THERMIDOR_ORIGIN',
  type = 'prefilter',
  priority = 20,
  callback = function(task)
    -- Rspamd would let a message pass after an error.
    local worked, action, words = pcall(decide, task)
    if not worked then
      logger.errx(task, 'the message must wait: %s', action)
      action, words = 'soft reject', 'The filter has failed: try again later'
    end
    if action then task:set_pre_result(action, words or '', 'thermidor') end
  end,
})

if not rspamd_config:get_all_opt('greylist') then return end

-- For the module `arc`. All mail from outside is sealed, since a Sieve rule may forward it later.
function thermidor_seal(task)
  local settings = task:cache_get('thermidor_checked')
  return settings and settings.key and key(settings, settings.domain)
end

-- The length of the longest entry of a list that covers an address, or 0. So an address beats its domain.
local function closest(list, address)
  local name, domain = (address or ''):lower():match('^(.*)@([^@]-)%.?$')
  if not name then return 0 end
  local length, whole, plain = 0, name .. '@' .. domain, name:gsub('%+.*', '') .. '@' .. domain
  for entry in (list or ''):gmatch('%S+') do
    if entry == whole or entry == plain or entry == domain or domain:sub(-#entry - 1) == '.' .. entry then
      length = math.max(length, #entry)
    end
  end
  return length
end

local function is_from_forwarder(task, settings)
  local client = task:get_from_ip()
  for address, bits in (settings.forwarder_networks or ''):gmatch('(%S+)/(%d+)') do
    local function network(ip) return ip:apply_mask(tonumber(bits)):to_string() end
    local listed = require('rspamd_ip').from_string(address)
    local is_comparable = client and client:is_valid() and client:get_version() == listed:get_version()
    if is_comparable and network(client) == network(listed) then return true end
  end
  return task:cache_get('thermidor_passed').spf and closest(settings.forwarders, envelope_sender(task)) > 0
end

local function is_blocked(task, settings)
  local addresses = { envelope_sender(task) }
  for _, author in ipairs(authors(task)) do table.insert(addresses, author.address) end
  for _, address in ipairs(addresses) do
    if closest(settings.block, address) > closest(settings.allow, address) then return true end
  end
  return false
end

-- The points for what forwarding breaks, and for the forwarder's own address.
local function points_for_forwarding(task)
  local points = 0
  for _, symbol in ipairs(task:get_symbols_all()) do
    for _, start in ipairs({ '^DMARC_', '^R_SPF_', '^R_DKIM_', '^ARC_', '^RBL_', '^VIOLATED_DIRECT_SPF' }) do
      if symbol.score > 0 and symbol.name:find(start) then points = points + symbol.score end
    end
  end
  return points
end

-- The part of a domain that somebody has registered. Rspamd's shortened list would take the customers of a host for one.
local function registered(domain, suffixes)
  local function has(rule) return suffixes:find('\n' .. rule .. '\n', 1, true) end
  local below, name = domain, domain
  while true do
    local above = name:match('%.(.+)')
    if has('!' .. name) then return name end
    if not above or has(name) or has('*.' .. above) then return below end
    below, name = name, above
  end
end

-- Whether SPF or DKIM has passed for a domain of the same owner, as in DMARC's relaxed mode.
local function is_aligned(domain, passed)
  if passed[domain] then return true end
  if not next(passed) or #domain > 253 then return false end
  local file = assert(io.open(SUFFIXES))
  local suffixes = file:read('*a')
  file:close()
  local owner = registered(domain, suffixes)
  for other in pairs(passed) do
    if registered(other, suffixes) == owner then return true end
  end
  return false
end

-- Noted early, because Rspamd's composite rules remove the symbols that they combine.
rspamd_config:register_symbol({
  name = 'THERMIDOR_PASSED',
  type = 'callback',
  callback = function(task)
    local passed = { spf = task:has_symbol('R_SPF_ALLOW'), domains = {} }
    -- A DMARC record may ask for more than alignment, and so may one that can't be looked up now.
    if task:has_symbol('DMARC_POLICY_ALLOW') or task:has_symbol('DMARC_NA') or task:has_symbol('DMARC_BAD_POLICY') then
      local sender = ((task:get_from('smtp') or {})[1] or {}).domain or ''
      local checked = sender ~= '' and sender or task:get_helo()
      if passed.spf and checked then passed.domains[checked:lower()] = true end
      for _, signature in ipairs(task:get_dkim_results() or {}) do
        if signature.result == 'allow' then passed.domains[signature.domain:lower()] = true end
      end
    end
    task:cache_set('thermidor_passed', passed)
  end,
})
rspamd_config:register_dependency('THERMIDOR_PASSED', 'DMARC_CHECK')

-- The lists move a score to 0 or to 10, from neither of which the classifier learns.
local lists = rspamd_config:register_symbol({
  name = 'THERMIDOR_LISTS',
  type = 'postfilter',
  -- Before greylisting.
  priority = 1,
  callback = function(task)
    local settings = task:cache_get('thermidor_checked')
    if not settings then return end
    local function score() return task:get_metric_score()[1] end
    local is_forwarded, written = is_from_forwarder(task, settings), authors(task)
    if is_forwarded then task:insert_result('TRUSTED_FORWARDER', -points_for_forwarding(task)) end
    local passed = task:cache_get('thermidor_passed').domains
    local is_verified = #written == 1 and (is_forwarded or is_aligned(written[1].domain, passed))
    local author = is_verified and written[1].address or nil
    if closest(settings.allow, author) > closest(settings.block, author) then
      task:insert_result('ALLOWED_SENDER', -math.max(score(), 0))
    elseif is_blocked(task, settings) then
      task:insert_result('BLOCKED_SENDER', math.max(10 - score(), 1))
    elseif author and #author <= 254 and not author:find('[%c%s?]') then
      -- For verdict.sieve, which knows whom each account has allowed. Sieve would decode an encoded word, hence no `?`.
      task:cache_set('thermidor_verified', author)
    end
  end,
})
for _, name in ipairs({ 'TRUSTED_FORWARDER', 'ALLOWED_SENDER', 'BLOCKED_SENDER' }) do
  rspamd_config:register_symbol({ name = name, type = 'virtual', parent = lists, score = 1 })
end

rspamd_config:register_symbol({
  name = 'THERMIDOR_RESULTS',
  type = 'idempotent',
  callback = function(task)
    if not task:cache_get('thermidor_checked') then return end
    local reasons = {}
    for _, symbol in ipairs(task:get_symbols_all()) do
      if math.abs(symbol.score) >= 0.1 then
        table.insert(reasons, string.format('%s=%.1f', symbol.name, symbol.score))
      end
    end
    table.sort(reasons)
    local status = string.format('%s, score=%.1f', task:get_metric_action() == 'add header' and 'Yes' or 'No',
      task:get_metric_score()[1])
    local function header(name, text, stop)
      return { order = 1, value = require('lua_util').fold_header(task, name, text, stop) }
    end
    local results = auth_results.gen_auth_results(task)
    local verified = task:get_metric_action() == 'add header' and task:cache_get('thermidor_verified') or nil
    lua_mime.modify_headers(task, { add = {
      ['X-Spam-Verified-Sender'] = verified and { order = 1, value = verified },
      ['Authentication-Results'] = results and header('Authentication-Results', results, ';'),
      ['X-Spam-Status'] = header('X-Spam-Status', status .. ' ' .. table.concat(reasons, ' ')),
    } })
  end,
})

-- A friend has accepted what it hands over: the sender is gone, and would notice no pause.
local function may_greylist(task) return tostring(task:get_request_header('MTA-Name')) ~= 'thermidor-held' end
rspamd_config:add_condition('GREYLIST_CHECK', may_greylist)

-- What is spam for sure goes to Junk at once.
rspamd_config:add_condition('GREYLIST_SAVE', function(task)
  return may_greylist(task) and task:get_metric_action() == 'greylist' and not task:has_symbol('TRUSTED_FORWARDER')
end)

-- It would count against every sender while the home's resolver fails.
rspamd_config:add_condition('RDNS_CHECK', function() return false end)

-- A domain that asks for it has its forged mail in Junk. Spam headers that a message brings count for nothing.
for name, score in pairs({ DMARC_POLICY_REJECT = 8, DMARC_POLICY_QUARANTINE = 7, SPAM_FLAG = 0 }) do
  rspamd_config:set_metric_symbol({ name = name, score = score, priority = 10 })
end
