{{ $address := placeholder "http.vars.address" -}}
{{ $name := or $address "@DOMAIN@" -}}
{{ $id := $name | replace "@" "." -}}
<?xml version="1.0" encoding="UTF-8"?>
<!DOCTYPE plist PUBLIC "-//Apple//DTD PLIST 1.0//EN" "http://www.apple.com/DTDs/PropertyList-1.0.dtd">
<plist version="1.0">
<dict>
  <key>PayloadType</key><string>Configuration</string>
  <key>PayloadVersion</key><integer>1</integer>
  <key>PayloadIdentifier</key><string>thermidor.@HOST@.{{ $id }}</string>
  <key>PayloadUUID</key><string>{{ uuidv4 }}</string>
  <key>PayloadDisplayName</key><string>{{ $name }}</string>
  <key>PayloadContent</key>
  <array>
    <dict>
      <key>PayloadType</key><string>com.apple.mail.managed</string>
      <key>PayloadVersion</key><integer>1</integer>
      <key>PayloadIdentifier</key><string>thermidor.@HOST@.{{ $id }}.mail</string>
      <key>PayloadUUID</key><string>{{ uuidv4 }}</string>
      <key>PayloadDisplayName</key><string>Mail</string>
      <key>EmailAccountDescription</key><string>{{ $name }}</string>
      <key>EmailAccountType</key><string>EmailTypeIMAP</string>
      {{- if $address }}
      <key>EmailAddress</key><string>{{ $address }}</string>
      <key>IncomingMailServerUsername</key><string>{{ $address }}</string>
      <key>OutgoingMailServerUsername</key><string>{{ $address }}</string>
      {{- end }}
      <key>IncomingMailServerHostName</key><string>@HOST@</string>
      <key>IncomingMailServerPortNumber</key><integer>@IMAP@</integer>
      <key>IncomingMailServerUseSSL</key><true/>
      <key>IncomingMailServerAuthentication</key><string>EmailAuthPassword</string>
      <key>OutgoingMailServerHostName</key><string>@HOST@</string>
      <key>OutgoingMailServerPortNumber</key><integer>@SMTP@</integer>
      <key>OutgoingMailServerUseSSL</key><true/>
      <key>OutgoingMailServerAuthentication</key><string>EmailAuthPassword</string>
      <key>OutgoingPasswordSameAsIncomingPassword</key><true/>
    </dict>
@CALENDARS@
    <dict>
      <key>PayloadType</key><string>com.apple.caldav.account</string>
      <key>PayloadVersion</key><integer>1</integer>
      <key>PayloadIdentifier</key><string>thermidor.@HOST@.{{ $id }}.caldav</string>
      <key>PayloadUUID</key><string>{{ uuidv4 }}</string>
      <key>PayloadDisplayName</key><string>Calendars</string>
      <key>CalDAVAccountDescription</key><string>{{ $name }}</string>
      <key>CalDAVHostName</key><string>@HOST@</string>
      <key>CalDAVPort</key><integer>@HTTPS@</integer>
      <key>CalDAVUseSSL</key><true/>
      {{- if $address }}
      <key>CalDAVUsername</key><string>{{ $address }}</string>
      {{- end }}
    </dict>
    <dict>
      <key>PayloadType</key><string>com.apple.carddav.account</string>
      <key>PayloadVersion</key><integer>1</integer>
      <key>PayloadIdentifier</key><string>thermidor.@HOST@.{{ $id }}.carddav</string>
      <key>PayloadUUID</key><string>{{ uuidv4 }}</string>
      <key>PayloadDisplayName</key><string>Contacts</string>
      <key>CardDAVAccountDescription</key><string>{{ $name }}</string>
      <key>CardDAVHostName</key><string>@HOST@</string>
      <key>CardDAVPort</key><integer>@HTTPS@</integer>
      <key>CardDAVUseSSL</key><true/>
      {{- if $address }}
      <key>CardDAVUsername</key><string>{{ $address }}</string>
      {{- end }}
    </dict>
@CALENDARS@
  </array>
</dict>
</plist>
