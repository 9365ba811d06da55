// Package cart is a shopping cart whose removed items stay removed. clients/README.md describes the format that all
// helpers share.
package cart

import (
	"errors"
	"fmt"
	"maps"
	"math/rand/v2"
	"slices"
	"strings"
	"unicode/utf8"
)

var (
	// ErrNotCart means that a stored value has another format.
	ErrNotCart = errors.New("the value is not a cart")
	// ErrInvalidItem means that an item is empty, has several lines, or is not UTF-8.
	ErrInvalidItem = errors.New("an item is one line of text")
)

// Cart holds the item of each addition, by the addition's unique tag. A removed item is the empty string. The nil map,
// which stands for a missing key, is an empty cart.
type Cart map[string]string

// Change is a function for the Update of a store. It leaves its argument unchanged.
type Change = func(Cart) (Cart, error)

// Merge returns the union of the carts, in which a removal wins over the addition with the same tag.
func Merge(carts []Cart) Cart {
	merged := Cart{}
	for _, cart := range carts {
		for tag, item := range cart {
			if _, isKnown := merged[tag]; !isKnown || item == "" {
				merged[tag] = item
			}
		}
	}
	return merged
}

// Decode parses one sibling.
func Decode(stored []byte) (Cart, error) {
	cart := Cart{}
	for line := range strings.Lines(string(stored)) {
		tag, rest, _ := strings.Cut(line, "=")
		item, isComplete := strings.CutSuffix(rest, "\n")
		if tag == "" || !isComplete || !utf8.ValidString(line) {
			return nil, ErrNotCart
		}
		cart[tag] = item
	}
	return cart, nil
}

// Encode returns the stored form.
func Encode(cart Cart) ([]byte, error) {
	stored := []byte{}
	for _, tag := range slices.Sorted(maps.Keys(cart)) {
		stored = fmt.Appendf(stored, "%s=%s\n", tag, cart[tag])
	}
	return stored, nil
}

// Items returns the distinct items, sorted.
func (c Cart) Items() []string {
	items := slices.Compact(slices.Sorted(maps.Values(c)))
	return slices.DeleteFunc(items, func(item string) bool { return item == "" })
}

// Add chooses the tag once, so repeating the change neither adds twice nor undoes a removal.
func Add(item string) Change {
	tag := fmt.Sprintf("%016x", rand.Uint64())
	return func(cart Cart) (Cart, error) {
		if item == "" || strings.Contains(item, "\n") || !utf8.ValidString(item) {
			return nil, ErrInvalidItem
		}
		return Merge([]Cart{cart, {tag: item}}), nil
	}
}

// Remove removes each addition of the item.
func Remove(item string) Change {
	return removeIf(func(held string) bool { return held == item })
}

// Clear removes every item. Unlike a delete of the key, it keeps the record of removals.
func Clear() Change {
	return removeIf(func(string) bool { return true })
}

func removeIf(matches func(string) bool) Change {
	return func(cart Cart) (Cart, error) {
		changed := maps.Clone(cart)
		for tag, item := range cart {
			if matches(item) {
				changed[tag] = ""
			}
		}
		return changed, nil
	}
}
