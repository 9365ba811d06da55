"""A leaderboard: a sorted set whose members are players.

    python3 examples/leaderboard.py [PORT]
"""

import sys

import redis

BOARD = "example:leaderboard"


def won(client, player, points):
    """Adds points. What two nodes add without having heard of each other adds up."""
    client.zincrby(BOARD, points, player)


def top(client, count):
    """The best players with their points, the first the best."""
    return client.zrange(BOARD, 0, count - 1, desc=True, withscores=True)


def place(client, player):
    """1 for the best; None for somebody who has not played."""
    rank = client.zrevrank(BOARD, player)
    return None if rank is None else rank + 1


def main(port):
    client = redis.Redis(port=port, decode_responses=True)
    client.delete(BOARD)
    for player, points in [("ann", 30), ("bob", 20), ("cleo", 45), ("ann", 25), ("dan", 5)]:
        won(client, player, points)
    for number, (player, points) in enumerate(top(client, 3), start=1):
        print(f"{number}. {player} {points:g}")
    print(f"dan is in place {place(client, 'dan')}, eve in {place(client, 'eve')}")


if __name__ == "__main__":
    main(int(sys.argv[1]) if len(sys.argv) > 1 else 6379)
