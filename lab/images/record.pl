#!/usr/bin/perl
# The record service. It greets with `220 record HOSTNAME`. For `PUT text` it appends the text to /data/log, fsyncs and
# answers `ok NUMBER`; one fsync serves all lines that have arrived. For `LIST` it prints every line, then `.`.
use strict;
use warnings;
use IO::Handle;
use IO::Select;
use IO::Socket::INET;
use Socket qw(IPPROTO_TCP TCP_NODELAY);

# Set by the container engine.
my $hostname = $ENV{HOSTNAME} // 'nameless';
$SIG{PIPE} = 'IGNORE';
$SIG{TERM} = sub { exit 0 };
my $path = '/data/log';
open(my $log, '+>>', $path) or die "open $path: $!";
$log->autoflush(1);
seek($log, 0, 0);
my $count = 0;
my $ends_whole = 1;
while (<$log>) { $count++; $ends_whole = /\n\z/; }
# A line that a crash cut off was never acknowledged; it must not be joined with the next one.
print $log "\n" unless $ends_whole;

my $server = IO::Socket::INET->new(LocalPort => 7000, Listen => 128, ReuseAddr => 1)
    or die "listen: $!";
STDOUT->autoflush(1);
print "record: $count lines, listening\n";
my $select = IO::Select->new($server);
my %pending;
while (1) {
    my @waiting;
    for my $socket ($select->can_read) {
        if ($socket == $server) {
            my $client = $server->accept or next;
            $client->autoflush(1);
            setsockopt($client, IPPROTO_TCP, TCP_NODELAY, 1) or warn "setsockopt: $!";
            $select->add($client);
            $pending{$client} = '';
            print $client "220 record $hostname\r\n";
            next;
        }
        my $read = sysread($socket, $pending{$socket}, 65536, length $pending{$socket});
        if (!$read || length $pending{$socket} > 1048576) {
            $select->remove($socket);
            delete $pending{$socket};
            close $socket;
            next;
        }
        while ($pending{$socket} =~ s/\A([^\n]*)\n//) {
            my $line = $1;
            $line =~ s/\r\z//;
            if ($line =~ /\APUT (.+)\z/) {
                print $log "$1\n" or die "write: $!";
                $count++;
                push @waiting, [$socket, "ok $count\r\n"];
            } elsif ($line eq 'LIST') {
                open(my $all, '<', $path) or die "open $path: $!";
                while (<$all>) { chomp; print $socket "$_\r\n"; }
                print $socket ".\r\n";
            } else {
                print $socket "what?\r\n";
            }
        }
    }
    next unless @waiting;
    # Never acknowledge a line that is not on the disk.
    $log->sync or die "fsync: $!";
    print { $_->[0] } $_->[1] for @waiting;
}
