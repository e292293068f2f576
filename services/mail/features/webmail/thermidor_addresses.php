<?php

/** At each login, follows the addresses that an account has gained or lost. Identities that a person adds or deletes stay so. */
class thermidor_addresses extends rcube_plugin
{
    public function init(): void
    {
        $this->add_hook('login_after', $this->follow(...));
    }

    private function follow(array $args): array
    {
        $app = rcmail::get_instance();
        $user = $app->user;
        $now = self::addresses_of($user->get_username());
        $before = $user->get_prefs()['thermidor_addresses'] ?? [];
        // Every account has an address, so without any the table could not be read.
        if (!$now || $now === $before) {
            return $args;
        }
        $identities = $user->list_identities();
        $new = array_diff($now, $before, array_column($identities, 'email'));
        $lost = [];
        foreach ($identities as ['identity_id' => $id, 'email' => $address]) {
            if (!in_array($address, array_diff($before, $now))) {
                continue;
            }
            // With a new domain it keeps its name and signature.
            $moved = strtok($address, '@') . '@' . $app->config->get('mail_domain');
            if (in_array($moved, $new)) {
                $user->update_identity($id, ['email' => $moved]);
                $new = array_diff($new, [$moved]);
            } else {
                $lost[] = $id;
            }
        }
        foreach ($new as $address) {
            $user->insert_identity(['email' => $address, 'name' => $identities[0]['name'] ?? '', 'standard' => 0]);
        }
        // Only now, since Roundcube never deletes the last one.
        foreach ($lost as $id) {
            $user->delete_identity($id);
        }
        $user->save_prefs(['thermidor_addresses' => $now]);
        return $args;
    }

    /** From the table by which Postfix checks senders, without catch-alls. */
    private static function addresses_of(string $account): array
    {
        $addresses = [];
        foreach (file('/run/thermidor/current/senders', FILE_IGNORE_NEW_LINES) as $line) {
            if (preg_match('/^(\S+@\S+) (\S+)$/', $line, $found) && in_array($account, explode(',', $found[2]), true)) {
                $addresses[] = $found[1];
            }
        }
        return $addresses;
    }
}
