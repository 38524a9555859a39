"""The faults of the soak test's network: one-way links, slow links, and storms of reconnecting clients.

All nodes share the loopback interface of the test's own network namespace. Each runs with a group id of its own,
by which the packet filter knows who has opened a connection.
"""

import asyncio
import contextlib

from network import must_run

LINK_FAULT_S = (10, 40)
SLOW_KILOBYTES_PER_S = (500, 2500)
STORM_CLIENTS = 300
STORM_WAVES = 5


@contextlib.contextmanager
def filtered(table, links, verdict):
    """Applies a verdict of nftables to the connections that the first machine of each link opens to the second."""
    rules = "".join(f"meta skgid {source.group_id} ip daddr {target.address.replace(':', ' tcp dport ')} {verdict};"
                    for source, target in links)
    chain = f"chain output {{ type filter hook output priority 0; {rules} }}"
    must_run(["nft", "-f", "-"], f"table ip {table} {{ {chain}; }}")
    try:
        yield
    finally:
        must_run(["nft", "delete", "table", "ip", table])


class NetworkFaults:
    def __init__(self, faults):
        self.faults = faults
        self.cluster = faults.cluster
        self.timeline = faults.timeline

    def others(self, machine):
        return [other for other in self.cluster.machines if other is not machine]

    def block_links(self, chance):
        def hold(machine):
            targets = chance.sample(self.others(machine), chance.choice([1, 2, len(self.others(machine))]))
            self.timeline.record(f"{machine.name} cannot connect to {', '.join(one.name for one in targets)}")
            with filtered(machine.name, [(machine, target) for target in targets], "drop"):
                self.timeline.sleep(chance.uniform(*LINK_FAULT_S))

        return self.faults.inject(chance, "behind one-way links", hold, may_serve=True)

    def slow_links(self, chance):
        def hold(machine):
            links = [link for other in self.others(machine) for link in ((machine, other), (other, machine))]
            rate = chance.randint(*SLOW_KILOBYTES_PER_S)
            with filtered(machine.name, links, f"limit rate over {rate} kbytes/second drop"):
                self.timeline.sleep(chance.uniform(*LINK_FAULT_S))

        return self.faults.inject(chance, "behind slow links", hold, may_serve=True)

    def reconnect_clients(self, chance):
        """Lets a crowd connect to one node with TLS, several times. That excuses nothing."""
        yield
        machine = chance.choice(self.cluster.serving())
        served = sum(asyncio.run(self.connect_crowd(machine)) for _ in range(STORM_WAVES))
        self.timeline.record(f"{machine.name} served {served} of {STORM_WAVES * STORM_CLIENTS} reconnecting clients")

    async def connect_crowd(self, machine):
        admin = self.cluster.admin
        host, port = machine.address.split(":")

        async def connect():
            reader, writer = await asyncio.open_connection(host, int(port), ssl=admin.tls)
            try:
                writer.write(f"AUTH {admin.token}\r\n".encode())
                return await reader.readline()
            finally:
                writer.transport.abort()

        clients = (asyncio.wait_for(connect(), 20) for _ in range(STORM_CLIENTS))
        return (await asyncio.gather(*clients, return_exceptions=True)).count(b"+OK\r\n")
