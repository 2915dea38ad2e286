"""Runs compactor as the CronJob in configs/kubernetes does, with a bakery on the servers of `devenv exec`."""
import json
import os

from strictyaml.ruamel import YAML  # PyIceberg depends on it.

import harness
import s3

MANIFESTS = harness.HERE.parents[2] / "configs" / "kubernetes"


class CronJob:
    def __init__(self, source, endpoint):
        parse = YAML(typ="safe", pure=True).load
        (container,) = parse(MANIFESTS / "cronjob.yaml")["spec"]["jobTemplate"]["spec"]["template"]["spec"]["containers"]
        config = parse(parse(MANIFESTS / "config.yaml")["data"]["compactor.yaml"])
        self.source = source
        self.policy = config["defaults"]
        self.memory_limit = int(container["resources"]["limits"]["memory"].removesuffix("Gi")) << 30

        # compactor finds this file in its working directory. A cgroup needs root, so a flag sets the budget that it would imply.
        config |= {"catalog": {"uri": f"sqlite:///{source.catalog}"}, "claim": {"mode": "bakery", "realm": "bench"}, "metrics": {"textfile": "metrics.prom"}}
        config["storage"]["s3"]["endpoint"] = endpoint
        (source.directory / "compactor.yaml").write_text(json.dumps(config))
        self.args = [arg for arg in container["args"] if not arg.startswith("--config=")] + [f"--memory={self.memory_limit * 3 // 4 >> 20}MiB"]

        first, second, third = json.loads(os.environ["DEVENV_SERVERS"])["postgres_dsns"]
        self.env = {item["name"]: item["value"] for item in container["env"]} | s3.client_env(endpoint) | {"COMPACTOR_CLAIM_POSTGRES": first}
        install = "claim install --node n1 --peer n2=env:N2 --peer n3=env:N3"
        harness.Row(env=self.env | {"N2": second, "N3": third}).run(source, "install", [harness.COMPACTOR, *install.split()])

    def run(self, row, name):
        """Runs the job once, and yields its problems. NAME.out and NAME.log in the working copy have the report and the log."""
        row.env = self.env
        try:
            row.run(self.source, name, [harness.COMPACTOR, *self.args])
        except harness.Failure as failure:
            yield str(failure)
        if row.memory > self.memory_limit:
            yield "over the pod's memory limit"

        log = (self.source.directory / f"{name}.log").read_text().splitlines()
        records = (json.loads(line) for line in log if line.startswith("{"))
        yield from sorted({f"{record['level']}: {record['message']}" for record in records if record["level"] != "info"})
