<?xml version="1.0" encoding="UTF-8"?>
<clientConfig version="1.1">
  <emailProvider id="@DOMAIN@">
    <domain>@DOMAIN@</domain>
    <displayName>@DOMAIN@</displayName>
    <displayShortName>@DOMAIN@</displayShortName>
    <incomingServer type="imap">
      <hostname>@HOST@</hostname>
      <port>@IMAP@</port>
      <socketType>SSL</socketType>
      <authentication>password-cleartext</authentication>
      <username>%EMAILADDRESS%</username>
    </incomingServer>
    <outgoingServer type="smtp">
      <hostname>@HOST@</hostname>
      <port>@SMTP@</port>
      <socketType>SSL</socketType>
      <authentication>password-cleartext</authentication>
      <username>%EMAILADDRESS%</username>
    </outgoingServer>
  </emailProvider>
@CALENDARS@
  <addressBook type="carddav">
    <username>%EMAILADDRESS%</username>
    <authentication>http-basic</authentication>
    <serverURL>@DAV@</serverURL>
  </addressBook>
  <calendar type="caldav">
    <username>%EMAILADDRESS%</username>
    <authentication>http-basic</authentication>
    <serverURL>@DAV@</serverURL>
  </calendar>
@CALENDARS@
</clientConfig>
