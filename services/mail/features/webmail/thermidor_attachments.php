<?php

require_once INSTALL_PATH . 'plugins/filesystem_attachments/filesystem_attachments.php';

/** Syncs an attachment before the session names it. After a failover it would otherwise be sent empty. */
class thermidor_attachments extends filesystem_attachments
{
    public function upload($args): array
    {
        return self::synced(parent::upload($args));
    }

    public function save($args): array
    {
        return self::synced(parent::save($args));
    }

    private static function synced(array $attachment): array
    {
        $sync = fn (string $path): bool => ($file = fopen($path, 'r')) && fsync($file);
        $attachment['status'] = $attachment['status'] && $sync($attachment['path']) && $sync(dirname($attachment['path']));
        return $attachment;
    }
}
