<?php
// A site for the tests of the gateway.
$path = parse_url($_SERVER["REQUEST_URI"], PHP_URL_PATH);
if ($path === "/login") {
    setcookie("user", $_POST["user"]);
    setcookie("theme", "dark");
    header("Location: {$_SERVER["HTTP_X_FORWARDED_PROTO"]}://{$_SERVER["HTTP_HOST"]}/me");
} elseif ($path === "/me") {
    $user = $_COOKIE["user"] ?? "-";
    $theme = $_COOKIE["theme"] ?? "-";
    $client = $_SERVER["HTTP_X_AUTHENTICATED_CLIENT"] ?? "-";
    echo "$user $theme $client";
} elseif ($path === "/upload") {
    readfile("php://input");
} elseif ($path === "/download") {
    echo str_repeat("0123456789", 300000);
} elseif (str_starts_with($path, "/admin/")) {
    echo "secret";
}
