<?php

declare(strict_types=1);

namespace Dynamo;

use Closure;

/**
 * A shopping cart whose removed items stay removed. clients/README.md describes the format that all helpers share.
 *
 * A cart holds the item of each addition, by the addition's unique tag. A removed item is the empty string. PHP turns a
 * tag of digits into an integer key, which `array_merge` and `...` would renumber.
 *
 * @phpstan-type Lines array<array-key, string>
 */
final class Cart
{
    /**
     * The union of the carts, in which a removal wins over the addition with the same tag.
     *
     * @param list<Lines> $carts
     * @return Lines
     */
    public static function merge(array $carts): array
    {
        $removals = array_map(fn (array $cart): array => array_intersect($cart, ['']), $carts);
        return array_replace([], ...$carts, ...$removals);
    }

    /** @return Lines */
    public static function decode(string $stored): array
    {
        preg_match_all('/\G([^=\n]+)=([^\n]*)\n/u', $stored, $lines);
        if (implode($lines[0] ?? []) !== $stored) {
            throw new \UnexpectedValueException('the value is not a cart');
        }
        return array_combine($lines[1], $lines[2]);
    }

    /** @param Lines $cart */
    public static function encode(array $cart): string
    {
        ksort($cart, SORT_STRING);
        return implode(array_map(fn (int|string $tag): string => "$tag=$cart[$tag]\n", array_keys($cart)));
    }

    /**
     * @param ?Lines $cart
     * @return list<string> The distinct items, sorted.
     */
    public static function items(?array $cart): array
    {
        $items = array_unique(array_diff($cart ?? [], ['']));
        sort($items, SORT_STRING);
        return $items;
    }

    /**
     * The tag is chosen once, so repeating the change neither adds twice nor undoes a removal.
     *
     * @return Closure(?Lines): Lines
     */
    public static function add(string $item): Closure
    {
        if (preg_match('/\A[^\n]+\z/u', $item) !== 1) {
            throw new \InvalidArgumentException('an item is one line of text');
        }
        $tag = bin2hex(random_bytes(8));
        return fn (?array $cart): array => ($cart ?? []) + [$tag => $item];
    }

    /** @return Closure(?Lines): Lines */
    public static function remove(string $item): Closure
    {
        $blank = fn (string $held): string => $held === $item ? '' : $held;
        return fn (?array $cart): array => array_map($blank, $cart ?? []);
    }

    /**
     * Removes every item. Unlike a delete of the key, it keeps the record of removals.
     *
     * @return Closure(?Lines): Lines
     */
    public static function clear(): Closure
    {
        return fn (?array $cart): array => array_fill_keys(array_keys($cart ?? []), '');
    }
}
