"""Turns the files in `deploy/` into what each machine runs, as systemd, Docker and Kubernetes do.

Commands, variables and probes come from those files. Only absolute paths are changed: they are
moved into the machine's own directory.
"""

import json
import re
import shlex
import shutil
import sys
from dataclasses import dataclass
from pathlib import Path

import yaml
from tests.support.name_server import NameServer
from tests.support.networks import Host

DEPLOY = Path(__file__).parents[2] / "deploy"
DOCS = DEPLOY.parent / "docs"
_PATH = re.compile(r"(?<![\w./])/(?=etc/quorate|var/lib/quorate|volumes/)")


@dataclass
class Machine:
    """A machine or a container of one node.

    Attributes:
        command: starts the node.
        environment: of that command.
        probes: commands that succeed while the node serves.
        client_options: what `quorate put` needs there, besides the environment.
    """

    host: Host
    command: list[str]
    environment: dict[str, str]
    probes: list[list[str]]
    client_options: tuple[str, ...] = ()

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

    def quorate(self, *arguments):
        """Runs a client that has to succeed; returns its output."""
        done = self.run("quorate", *arguments, *self.client_options, "--timeout=100")
        assert done.returncode == 0, done.stderr
        return done.stdout

    def _inside(self, command):
        variables = [f"{name}={value}" for name, value in self.environment.items()]
        words = [_PATH.sub(f"{self.host.directory}/", word) for word in (*variables, *command)]
        return ["env", f"PATH={Path(sys.executable).parent}:/usr/bin:/bin", *words]


def printed_command(page, beginning):
    """Returns the command of the manual that begins with these words."""
    text = (DOCS / page).read_text().replace("\\\n", "")
    (line,) = (line for line in text.splitlines() if line.startswith(beginning))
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


def http_probe(host, port, path):
    program = (
        f"import http.client as h; c = h.HTTPConnection({host.address!r}, {port}); "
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


# --------------------------------------------------------------------- the three ways


def systemd(hosts):
    unit = (DEPLOY / "systemd/quorate@.service").read_text().replace("\\\n", "")
    settings = dict(re.findall(r"^(\w+)=(.*)$", unit, re.MULTILINE))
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
        probes = [http_probe(host, 9001, "/readyz")]
        machines.append(
            Machine(host, [Path(program).name, *arguments], environment, probes, options)
        )
    return machines


def compose(hosts):
    services = yaml.safe_load((DEPLOY / "compose.yaml").read_text().replace("$$", "$"))["services"]
    maker, volumes = services.pop("certificates"), {}
    for mount in maker["volumes"]:
        name, path = mount.split(":")
        volumes[name] = hosts[0].directory / path.lstrip("/")
        volumes[name].mkdir(parents=True)
    environment = image_environment() | maker["environment"]
    done = Machine(hosts[0], [], environment, []).run(*maker["entrypoint"])
    assert done.returncode == 0, done.stderr
    names = "".join(f"{host.address} {name}\n" for host, name in zip(hosts, services, strict=True))
    machines = []
    for host, service in zip(hosts, services.values(), strict=True):
        host.hosts_file.write_text(f"127.0.0.1 localhost\n{names}")
        for name, path, *_ in (mount.split(":") for mount in service["volumes"]):
            install(host, path, volumes[name].iterdir() if name in volumes else ())
        probes = [
            json.loads(image_instruction("HEALTHCHECK").partition(" CMD ")[2]),
            service["healthcheck"]["test"][1:],
        ]
        environment = image_environment() | service["environment"]
        machines.append(Machine(host, image_command(), environment, probes))
    return machines


def manifest(name):
    return yaml.safe_load((DEPLOY / "kubernetes" / name).read_text())


def kubernetes(hosts):
    """Returns the pods, and a function that has the name server publish their names."""
    kustomization, spec = manifest("kustomization.yaml"), manifest("statefulset.yaml")["spec"]
    pod = spec["template"]["spec"]
    (container,) = pod["containers"]
    made = make_certificates(hosts[0], "kubernetes", "operate/deploy/containers.md")
    generated = {
        each["name"]: [made / file for file in each["files"]]
        for each in (*kustomization["configMapGenerator"], *kustomization["secretGenerator"])
    }
    volumes = {
        each["name"]: each["secret"]["secretName"]
        if "secret" in each
        else each["configMap"]["name"]
        for each in pod["volumes"]
    }
    ports = {port["name"]: port["containerPort"] for port in container["ports"]}
    name_server, names, machines = NameServer(hosts[0]), {}, []
    name_server.serve(*hosts)
    assert spec["replicas"] == len(hosts)
    for ordinal, host in enumerate(hosts, start=spec["ordinals"]["start"]):
        domain = f"{spec['serviceName']}.{kustomization['namespace']}.svc.cluster.local"
        names[f"quorate-{ordinal}.{domain}"] = host.address
        with host.resolver_file.open("a") as file:
            file.write("search cluster.local\noptions ndots:5\n")
        for mount in container["volumeMounts"]:
            install(host, mount["mountPath"], generated.get(volumes.get(mount["name"]), ()))
        fields = {"metadata.labels['apps.kubernetes.io/pod-index']": str(ordinal)}
        environment = image_environment() | {
            each["name"]: each.get("value") or fields[each["valueFrom"]["fieldRef"]["fieldPath"]]
            for each in container["env"]
        }
        asked = [
            container[f"{kind}Probe"]["httpGet"] for kind in ("startup", "liveness", "readiness")
        ]
        probes = [http_probe(host, ports[each["port"]], each["path"]) for each in asked]
        machines.append(Machine(host, image_command(container["args"]), environment, probes))
    return machines, lambda: name_server.tell(names)
