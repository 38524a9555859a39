"""Scripts, transactions and gRPC increment one counter on all nodes, while its leaders are killed
and cut off. The sum must be exact, no client may starve, and each learns the outcome of its commands
unless its own node is killed.
"""


from harness import check, note, run_scenario
from polling import poll
from network import apart, linked
from partitions import SERVED_WITHIN_S, start_in_network
from resp import Connection
from service import until_answered
from shared_counter import REFUSALS, SharedCounter

KINDS = ["script", "MULTI", "INCR", "gRPC"]
ROUNDS = 4
# Only an executor at the leader can run this.
NEEDS_EXECUTOR = "redis.call('KEYS', '*') return redis.call('SET', 'sum', 0)"


def wait_until(holds, what):
    poll(what, holds, SERVED_WITHIN_S, 0.02)


def must_continue(counter, names, what):
    goals = {adder: len(adder.sums) + 20 for adder in counter.adders if adder.node.name in names}
    wait_until(lambda: all(len(adder.sums) >= goal for adder, goal in goals.items()), f"all clients continue {what}")


def script(cleanup, directory):
    network, cluster, services = start_in_network(cleanup, directory, 3)
    connections = [Connection(node.address) for node in cluster.nodes]
    wait_until(lambda: all(one.call("EVAL", NEEDS_EXECUTOR, 0)[0] == "+" for one in connections), "executors run")
    counter = SharedCounter(cluster.nodes, services, 2 * KINDS)
    for fault in ROUNDS * ["kill", "cut"] + ["missing link"]:
        must_continue(counter, network.names, f"before a {fault}")
        name = until_answered(lambda: services["n1"].leader("default"), SERVED_WITHIN_S, "n1 answers") or "n1"
        leader, others = cluster.nodes[network.names.index(name)], [one for one in network.names if one != name]
        if fault == "kill":
            leader.kill()
            leader.wait()
        else:
            network.cut(apart([name], others) if fault == "cut" else linked(network.names, [(name, others[0]), others]))
        must_continue(counter, others, f"after a {fault} of {name}")
        if fault == "kill":
            leader.start(cluster.members)
        network.heal()
    must_continue(counter, network.names, "at the end")
    counter.stop()
    check(*counter.verdict())
    check(set(counter.errors()) <= {"disconnected", *REFUSALS}, "only the clients of killed nodes miss an outcome")
    shares = {kind: sum(len(adder.sums) for adder in counter.adders if adder.kind == kind) for kind in KINDS}
    note(f"increments: {shares}")
    check(10 * min(shares.values()) > max(shares.values()), "no kind of writer starves")


if __name__ == "__main__":
    run_scenario(script, seconds_max=300)
