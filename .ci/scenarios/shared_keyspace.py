"""Runs two API servers of Kubernetes in one keyspace, under prefixes that etcdctl has granted."""

from etcd_kubernetes import DREY_TLS, PLANE_A, PLANE_B, Scene, output_of
from harness import check, run_scenario
from kubernetes_features import CONFIG_MAPS
from kubernetes_plane import name_of, version_of
from network import run


def script(cleanup, directory):
    scene = Scene(cleanup, directory)
    scene.create_certificates()
    for node in scene.cluster.nodes:
        node.options += scene.tls(DREY_TLS, node.name)
    scene.cluster.start()
    scene.until_ready()
    lines = ["user add root:secret", "user grant-role root root", "auth enable"]
    for plane in (PLANE_A, PLANE_B):
        lines += [f"user add {plane} --no-password", f"role add {plane}",
                  f"role grant-permission {plane} --prefix readwrite /{plane}/", f"user grant-role {plane} {plane}"]
    for line in lines:
        output_of(*scene.etcdctl(scene.urls, "n1", *line.split()))

    for plane, other in ((PLANE_A, PLANE_B), (PLANE_B, PLANE_A)):
        server = scene.start_api_server(plane, scene.urls, plane, f"--etcd-prefix=/{plane}",
                                        "--etcd-compaction-interval=0")
        server.until_ready()
        before = version_of(server.get(CONFIG_MAPS))
        server.create(CONFIG_MAPS, plane)
        check(name_of(next(server.watch(CONFIG_MAPS, before))[1]) == plane, f"{plane} watches its objects")
        check([name_of(one) for one in server.get(CONFIG_MAPS)["items"]] == [plane], f"{plane} lists only its own")
        for words in (["get", "--prefix", f"/{plane}/"], ["get", "--prefix", "/"], ["put", f"/{plane}/k", "v"]):
            done = run(scene.etcdctl(scene.urls, other, *words))
            check("permission denied" in done.stderr, f"{other} may not {' '.join(words)}")
    scene.cluster.must_run()


if __name__ == "__main__":
    run_scenario(script, seconds_max=600)
