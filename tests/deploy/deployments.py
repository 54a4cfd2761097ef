"""Turns the files in `deploy/` into what each machine runs, as systemd, Docker and Kubernetes do.

Commands, variables and probes come from those files. Only absolute paths are changed: they are
moved into the machine's own directory. A container runs as the image's user, and can write only to
its volumes.
"""

import json
import re
import shlex
import shutil
import subprocess
import sys
from copy import copy as shallow_copy
from dataclasses import dataclass, field
from pathlib import Path

import yaml
from benchmarks.harness.networks.hosts import Host
from tests.support.eventually import HANG_S
from tests.support.name_server import NameServer

DEPLOY = Path(__file__).parents[2] / "deploy"
DOCS = DEPLOY.parent / "docs"
_PATH = re.compile(r"(?<![\w./])/(?=etc/quorate|var/lib/quorate|volumes/)")


@dataclass
class Machine:
    """A machine or a container of one node or proxy.

    Attributes:
        command: starts the node.
        environment: of that command.
        probes: commands that succeed while the node serves.
        client_options: what `quorate put` needs there, besides the environment.
        volumes: the paths that a container can write to; None for a whole machine.
        working_dir: of a container.
    """

    host: Host
    command: list[str]
    environment: dict[str, str]
    probes: list[list[str]]
    client_options: tuple[str, ...] = ()
    volumes: list[str] | None = None
    working_dir: str = field(default_factory=lambda: image_instruction("WORKDIR"))

    @property
    def data_dir(self):
        return self.host.directory / "var/lib/quorate"

    def start(self):
        """Starts the node on a volume that may be new; returns its process."""
        (self.data_dir / "lost+found").mkdir(parents=True, exist_ok=True)
        with (self.host.directory / "log").open("ab") as log:
            return self.host.start(*self._inside(self.command), stdout=log, stderr=log)

    def run(self, *command):
        return self.host.run(*self._inside(command))

    def pipe(self, command, data=b""):
        """Runs a command that has to succeed between two pipes; returns its output."""
        pipes = dict.fromkeys(("stdin", "stdout", "stderr"), subprocess.PIPE)
        process = self.host.start(*self._inside(command), **pipes)
        output, errors = process.communicate(data, HANG_S)
        assert process.returncode == 0, errors.decode()
        return output

    def quorate(self, *arguments):
        """Runs a client that has to succeed; returns its output."""
        done = self.run("quorate", *arguments, *self.client_options, "--timeout=100")
        assert done.returncode == 0, done.stderr
        return done.stdout

    def _inside(self, command):
        variables = [f"{name}={value}" for name, value in self.environment.items()]
        words = [_PATH.sub(f"{self.host.directory}/", word) for word in (*variables, *command)]
        words = ["env", f"PATH={Path(sys.executable).parent}:/usr/bin:/bin", *words]
        return words if self.volumes is None else [*self._confinement(), *words]

    def _confinement(self):
        """Returns a command that runs its arguments in the container."""
        root = self.host.directory
        writable = [install(self.host, volume, ()) for volume in self.volumes]
        script = "".join(f"mount --bind '{path}' '{path}'\n" for path in writable)
        script += f"""
            for path in / /tmp /var/tmp '{root}'; do
                mount -o remount,bind,ro "$(findmnt -n -o TARGET --target "$path" | tail -n 1)"
            done
            cd '{root}{self.working_dir}'
            exec "$@"
        """
        user, group = image_instruction("USER").split(":")
        home = re.search(r"--home-dir (\S+)", image_instruction("RUN"))[1]
        return [
            *("unshare", "--mount", "sh", "-ec", script, "sh"),
            *("unshare", f"--map-user={user}", f"--map-group={group}"),
            # A proxy's journal ignores TMPDIR. Its default is also /tmp.
            *("env", f"HOME={root}{home}", f"TMPDIR={root}/tmp", f"RUNTIME_DIRECTORY={root}/tmp"),
        ]


def printed_commands(page, beginning):
    """Returns the commands of a page of the manual that begin with these words."""
    text = (DOCS / page).read_text().replace("\\\n", "")
    return [line for line in text.splitlines() if line.startswith(beginning)]


def printed_command(page, beginning):
    (line,) = printed_commands(page, beginning)
    return line


def make_certificates(host, folder, page):
    """Runs `quorate cert` in a copy of a folder of `deploy/`, as printed; returns that copy."""
    copy = host.directory / folder
    shutil.copytree(DEPLOY / folder, copy, ignore=shutil.ignore_patterns("tls"))
    script = f"cd {shlex.quote(str(copy))}; {printed_command(page, 'quorate cert cluster')}"
    done = Machine(host, [], {}, []).run("sh", "-ec", script)
    assert done.returncode == 0, done.stderr
    return copy


def install(host, folder, files):
    target = host.directory / folder.lstrip("/")
    target.mkdir(parents=True, exist_ok=True)
    for file in files:
        shutil.copy(file, target)
    return target


def http_probe(address, port, path):
    program = (
        f"import http.client as h; c = h.HTTPConnection({address!r}, {port}); "
        f"c.request('GET', {path!r}); assert c.getresponse().status == 200"
    )
    return ["python3", "-I", "-S", "-c", program]


# --------------------------------------------------------------------- the image


def image_instruction(name):
    """Returns the arguments of the last instruction of this name in the Dockerfile."""
    text = (DEPLOY / "Dockerfile").read_text().replace("\\\n", "")
    return re.findall(rf"^{name} (.*)$", text, re.MULTILINE)[-1]


def image_environment():
    return dict(word.split("=", 1) for word in shlex.split(image_instruction("ENV")))


def image_command(arguments=None):
    entry_point, default = (json.loads(image_instruction(name)) for name in ("ENTRYPOINT", "CMD"))
    return [*entry_point, *(arguments or default)]


def trial(host):
    """Returns the container of the manual's `docker run` for a trial."""
    line = printed_command("operate/deploy/containers.md", "docker run --rm")
    command = image_command(shlex.split(line.partition(" quorate ")[2]))
    probes = [json.loads(image_instruction("HEALTHCHECK").partition(" CMD ")[2])]
    volumes = image_instruction("VOLUME").split()
    return Machine(host, command, image_environment(), probes, volumes=volumes)


# --------------------------------------------------------------------- the three ways


def unit_settings(name):
    unit = (DEPLOY / "systemd" / name).read_text().replace("\\\n", "")
    return dict(re.findall(r"^(\w+)=(.*)$", unit, re.MULTILINE))


def systemd(hosts):
    settings = unit_settings("quorate@.service")
    made = make_certificates(hosts[0], "systemd", "operate/deploy/systemd.md")
    machines = []
    for host in hosts:
        host.configure(f"ip address add 10.0.0.{host.number}/24 dev eth0")
        names = ["ca.crt", "admin-password", f"node-{host.number}.crt", f"node-{host.number}.key"]
        install(host, "/etc/quorate", [made / "quorate.toml", *(made / "tls" / n for n in names)])
        program, *arguments = shlex.split(settings["ExecStart"].replace("%i", str(host.number)))
        environment = dict(word.split("=", 1) for word in shlex.split(settings["Environment"]))
        options = (
            f"--servers=10.0.0.{host.number}:7001",
            "--tls-dir=/etc/quorate",
            "--password-file=/etc/quorate/admin-password",
        )
        probes = [http_probe(host.address, 9001, "/readyz")]
        machines.append(
            Machine(host, [Path(program).name, *arguments], environment, probes, options)
        )
    return machines


def compose_services(cluster_id="my-cluster"):
    text = (DEPLOY / "compose.yaml").read_text().replace("my-cluster", cluster_id)
    return yaml.safe_load(text.replace("$$", "$"))["services"]


def compose_container(host, service, probes=()):
    mounts = [mount.split(":") for mount in service["volumes"] if not mount.endswith(":ro")]
    return Machine(
        host,
        service.get("entrypoint") or image_command(service.get("command")),
        image_environment() | service["environment"],
        list(probes),
        volumes=[mount[-1] for mount in mounts],
        working_dir=service.get("working_dir") or image_instruction("WORKDIR"),
    )


def compose(hosts, cluster_id="my-cluster"):
    """Does what `docker compose up` does before it starts the nodes; returns their containers."""
    services = compose_services(cluster_id)
    maker = services.pop("certificates")
    container = compose_container(hosts[0], maker)
    container.pipe(container.command)
    mounts = (mount.split(":") for mount in maker["volumes"])
    volumes = {name: hosts[0].directory / path.lstrip("/") for name, path in mounts}
    names = "".join(f"{host.address} {name}\n" for host, name in zip(hosts, services, strict=True))
    machines = []
    for host, service in zip(hosts, services.values(), strict=True):
        host.hosts_file.write_text(f"127.0.0.1 localhost\n{names}")
        for name, *path in (mount.split(":") for mount in service["volumes"]):
            if name in volumes:
                install(host, path[0], volumes[name].iterdir())
        probes = [
            json.loads(image_instruction("HEALTHCHECK").partition(" CMD ")[2]),
            service["healthcheck"]["test"][1:],
        ]
        machines.append(compose_container(host, service, probes))
    return machines


def manifest(name):
    return yaml.safe_load((DEPLOY / "kubernetes" / name).read_text())


def kubernetes(hosts):
    """Returns the pods, and a function that has the name server publish their names."""
    kustomization = manifest("kustomization.yaml")
    made = make_certificates(hosts[0], "kubernetes", "operate/deploy/kubernetes.md")
    generated = {
        each["name"]: [made / file for file in each["files"]]
        for each in (*kustomization["configMapGenerator"], *kustomization["secretGenerator"])
    }
    pods, names = pods_of(
        manifest("statefulset.yaml"), kustomization["namespace"], hosts, generated
    )
    name_server = NameServer(hosts[0])
    name_server.serve(*hosts)
    for host in hosts:
        with host.resolver_file.open("a") as file:
            file.write("search cluster.local\noptions ndots:5\n")
    full_names = {f"{name}.cluster.local": address for name, address in names.items()}
    return pods, lambda: name_server.tell(full_names)


def pods_of(stateful_set, namespace, hosts, files):
    """Returns the pods, and their addresses by name. `files` are those of secrets and maps."""
    spec = stateful_set["spec"]
    pod = spec["template"]["spec"]
    (container,) = pod["containers"]
    volumes = {
        each["name"]: each["secret"]["secretName"]
        if "secret" in each
        else each["configMap"]["name"]
        for each in pod["volumes"]
        if "secret" in each or "configMap" in each
    }
    ports = {port["name"]: port["containerPort"] for port in container["ports"]}
    names, machines = {}, []
    assert spec["replicas"] == len(hosts)
    for ordinal, host in enumerate(hosts, start=spec["ordinals"]["start"]):
        name = f"{stateful_set['metadata']['name']}-{ordinal}"
        names[f"{name}.{spec['serviceName']}.{namespace}.svc"] = host.address
        for mount in container["volumeMounts"]:
            install(host, mount["mountPath"], files.get(volumes.get(mount["name"]), ()))
        fields = {"metadata.labels['apps.kubernetes.io/pod-index']": str(ordinal)}
        environment = image_environment() | {
            each["name"]: each.get("value") or fields[each["valueFrom"]["fieldRef"]["fieldPath"]]
            for each in container["env"]
        }
        asked = [
            container[f"{kind}Probe"]["httpGet"] for kind in ("startup", "liveness", "readiness")
        ]
        probes = [http_probe(host.address, ports[each["port"]], each["path"]) for each in asked]
        writable = [m["mountPath"] for m in container["volumeMounts"] if not m.get("readOnly")]
        words = image_command(container["args"])
        command = [word.replace("$(QUORATE_ID)", environment["QUORATE_ID"]) for word in words]
        machines.append(Machine(host, command, environment, probes, volumes=writable))
    return machines, names


# --------------------------------------------------------------------- their proxies


def beside(node):
    """Returns a host with the network and the names of a node's machine, but none of its files."""
    host = shallow_copy(node.host)
    host.directory = install(node.host, "proxy", ())
    return host


def systemd_proxy(node):
    host, settings = beside(node), unit_settings("quorate-proxy.service")
    install(host, "/etc/quorate-proxy", [node.host.directory / "systemd/tls/ca.crt"])
    program, *arguments = shlex.split(settings["ExecStart"])
    environment = dict(word.split("=", 1) for word in shlex.split(settings["Environment"]))
    # For a dynamic user, systemd links to a directory that is to be preserved.
    link = install(host, "/run", ()) / settings["RuntimeDirectory"]
    link.symlink_to(install(host, f"/run/private/{link.name}", ()))
    environment["RUNTIME_DIRECTORY"] = str(link)
    probes = [http_probe("127.0.0.1", 9379, "/readyz")]
    return Machine(host, [Path(program).name, *arguments], environment, probes)


def compose_proxy(node):
    host = beside(node)
    service = yaml.safe_load((DEPLOY / "compose.proxy.yaml").read_text())["services"]["proxy"]
    volume, path, _ = service["volumes"][0].split(":")
    folder = install(host, path, (node.host.directory / "volumes" / volume).iterdir())
    assert [file.name for file in folder.iterdir()] == ["ca.crt"]
    return compose_container(host, service, [service["healthcheck"]["test"][1:]])


def sidecar():
    (container,) = manifest("proxy-sidecar.yaml")["spec"]["template"]["spec"]["initContainers"]
    return container


def kubernetes_proxy(node):
    host, container = beside(node), sidecar()
    authority, journal = (mount["mountPath"] for mount in container["volumeMounts"])
    install(host, authority, [node.host.directory / "kubernetes/tls/ca.crt"])
    install(host, journal, ()).chmod(0o3777)  # an emptyDir in memory, in a pod with an fsGroup
    environment = image_environment() | {each["name"]: each["value"] for each in container["env"]}
    ports = {port["name"]: port["containerPort"] for port in container["ports"]}
    asked = [probe["httpGet"] for name, probe in container.items() if name.endswith("Probe")]
    probes = [http_probe(host.address, ports[each["port"]], each["path"]) for each in asked]
    return Machine(host, image_command(container["args"]), environment, probes, volumes=[journal])
