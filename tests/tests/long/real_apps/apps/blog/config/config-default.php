<?php
define('DB_HOST', 'db');
define('DB_PASSWORD', 'warm');
define('WP_HOME', 'http://first-setting.lan');
define('WP_HTTP_BLOCK_EXTERNAL', true);
define('DISABLE_WP_CRON', true);
