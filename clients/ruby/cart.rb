# frozen_string_literal: true

require "securerandom"

module Dynamo; end

# A shopping cart whose removed items stay removed. clients/README.md describes the format that all helpers share.
#
# A cart holds the item of each addition, by the addition's unique tag. A removed item is the empty string.
# @rbs!
#   type cart = Hash[String, String]
#   type change = ^(cart?) -> cart
module Dynamo::Cart
  module_function

  # The union of the carts, in which a removal wins over the addition with the same tag.
  #: (Array[cart]) -> cart
  def merge(carts)
    {}.merge(*carts) { |_tag, held, other| other.empty? ? other : held }
  end

  #: (String) -> cart
  def parse(stored)
    text = stored.dup.force_encoding(Encoding::UTF_8)
    is_cart = text.valid_encoding? && text.each_line.all?(/\A[^=]+=.*\n\z/)
    raise ArgumentError, "the value is not a cart" unless is_cart

    text.split("\n").to_h { |line| line.split("=", 2) }
  end

  #: (cart) -> String
  def dump(cart)
    cart.sort.map { |tag, item| "#{tag}=#{item}\n" }.join
  end

  # The distinct items, sorted.
  #: (cart?) -> Array[String]
  def items(cart)
    cart.to_h.values.reject(&:empty?).uniq.sort
  end

  # The tag is chosen once, so repeating the change neither adds twice nor undoes a removal.
  #: (String) -> change
  def add(item)
    text = item.encode(Encoding::UTF_8)
    raise ArgumentError, "an item is one line of text" unless text.valid_encoding? && text.match?(/\A.+\z/)

    addition = { SecureRandom.hex(8) => text }
    ->(cart) { addition.merge(cart.to_h) }
  end

  #: (String) -> change
  def remove(item)
    text = item.encode(Encoding::UTF_8)
    ->(cart) { cart.to_h.transform_values { |held| held == text ? "" : held } }
  end

  # Removes every item. Unlike a delete of the key, it keeps the record of removals.
  #: () -> change
  def clear
    ->(cart) { cart.to_h.transform_values { "" } }
  end
end
