<?php

// Runs the PHP helper for tests/system/compat/helpers/driver.rs, which describes the arguments and the lines.
// The client has a key prefix.

declare(strict_types=1);

require __DIR__ . '/../../clients/php/siblings.php';
require __DIR__ . '/../../clients/php/cart.php';

use Dynamo\{Cart, Siblings};

const PREFIX = 'wishes:';

set_error_handler(fn (int $level, string $message) => exit("PHP warns: $message\n"));

function union(array $lists): array
{
    $items = array_unique(array_merge(...$lists));
    sort($items, SORT_STRING);
    return $items;
}

function run(Siblings $wishes, Siblings $carts, string $verb, string $key, string $item): ?array
{
    if ($verb === 'get') {
        return $wishes->get($key);
    }
    if ($verb === 'add') {
        return $wishes->update($key, fn (?array $old) => [...$old ?? [], $item]);
    }
    if ($verb === 'cart-get') {
        $items = Cart::items($carts->get($key));
        return $items;
    }
    match ($verb) {
        'delete' => $wishes->delete($key),
        'cart-add' => $carts->update($key, Cart::add($item)),
        'cart-remove' => $carts->update($key, Cart::remove($item)),
        'cart-clear' => $carts->update($key, Cart::clear()),
    };
    return [];
}

[$host, $port] = ['127.0.0.1', (int) $argv[3]];
$connect = function () use ($host, $port): Redis {
    $client = new Redis();
    $client->connect($host, $port);
    $client->setOption(Redis::OPT_PREFIX, PREFIX);
    return $client;
};
$decode = fn (string $json) => json_decode($json, flags: JSON_THROW_ON_ERROR);
$wishes = new Siblings($connect, union(...), json_encode(...), $decode);
$carts = new Siblings($connect, Cart::merge(...), Cart::encode(...), Cart::decode(...));
while (($line = fgets(STDIN)) !== false) {
    [$retryMs, $ttlMs, $verb, $key, $item] = explode(' ', rtrim($line, "\n"));
    $wishes->retryForMs = $carts->retryForMs = (int) $retryMs;
    $wishes->ttlMs = (int) $ttlMs ?: null;
    try {
        $items = run($wishes, $carts, $verb, substr($key, strlen(PREFIX)), strtr($item, '|', "\n"));
        echo $items === null ? 'missing' : implode(' ', ['ok', ...$items]), "\n";
    } catch (Dynamo\WrongTypeException) {
        echo "wrongtype\n";
    } catch (Dynamo\OutcomeUnknownException) {
        echo "unknown\n";
    } catch (Exception $error) {
        echo 'error ', json_encode($error->getMessage()), "\n";
    }
}
