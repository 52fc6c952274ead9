"""The crates that are linked into the broker and the console's JavaScript libraries, as a CycloneDX document and as license texts."""
import dataclasses
import json
import re
import subprocess
import tomllib
import urllib.parse
from pathlib import Path

CONSOLE = Path(__file__).resolve().parents[1] / "console"


@dataclasses.dataclass
class Crate:
    name: str
    version: str
    license: str
    directory: Path
    # None for Millrace's own crates.
    checksum: str | None
    dependencies: set[str] = dataclasses.field(default_factory=set)

    @property
    def reference(self) -> str:
        return f"{self.name}@{urllib.parse.quote(self.version)}"


def crates(root: Path) -> list[Crate]:
    """The broker is first. The graph is that of `cargo tree`, because `cargo metadata` includes features that only tests use."""
    def cargo(*arguments: str) -> str:
        return subprocess.run(["cargo", *arguments, "--locked"], cwd=root, check=True, stdout=subprocess.PIPE, text=True).stdout

    metadata = json.loads(cargo("metadata", "--format-version=1", "--filter-platform=host-tuple"))
    packages = {(it["name"], it["version"]): it for it in metadata["packages"]}
    locked = {(it["name"], it["version"]): it for it in tomllib.loads((root / "Cargo.lock").read_text())["package"]}
    tree = cargo("tree", "-p", "millrace", "--edges=normal,no-proc-macro", "--prefix=depth", "--color=never")
    found: dict[tuple[str, str], Crate] = {}
    ancestors: list[Crate] = []
    for depth, name, version in re.findall(r"^(\d+)(\S+) v(\S+)", tree, re.MULTILINE):
        key = name, version
        # Older crates write a slash for SPDX's OR.
        expression = re.sub(r"\s*/\s*", " OR ", packages[key]["license"])
        directory = Path(packages[key]["manifest_path"]).parent
        crate = found.setdefault(key, Crate(name, version, expression, directory, locked[key].get("checksum")))
        del ancestors[int(depth):]
        if ancestors:
            ancestors[-1].dependencies.add(crate.reference)
        ancestors.append(crate)
    return list(found.values())


def component(crate: Crate, kind: str) -> dict[str, object]:
    fields: dict[str, object] = {
        "type": kind, "bom-ref": crate.reference, "name": crate.name, "version": crate.version,
        "licenses": [{"expression": crate.license}],
    }
    if crate.checksum:
        fields |= {"purl": f"pkg:cargo/{crate.reference}", "hashes": [{"alg": "SHA-256", "content": crate.checksum}]}
    return fields


def browser_libraries() -> list[dict[str, object]]:
    packages = json.loads((CONSOLE / "package-lock.json").read_text())["packages"]
    libraries = {name: packages[f"node_modules/{name}"] for name in packages[""]["dependencies"]}
    return [{"type": "library", "bom-ref": f"npm/{name}", "name": name, "version": it["version"], "licenses": [{"expression": it["license"]}],
             "purl": f"pkg:npm/{name}@{it['version']}"} for name, it in libraries.items()]


def cyclonedx(linked: list[Crate]) -> dict[str, object]:
    return {
        "bomFormat": "CycloneDX", "specVersion": "1.5", "version": 1,
        "metadata": {"component": component(linked[0], "application")},
        "components": [component(crate, "library") for crate in linked[1:]] + browser_libraries(),
        "dependencies": [{"ref": crate.reference, "dependsOn": sorted(crate.dependencies)} for crate in linked],
    }


def license_texts(linked: list[Crate]) -> str:
    """Includes those in subdirectories, where crates keep the C libraries that they bundle."""
    parts = []
    for crate in sorted((crate for crate in linked if crate.checksum), key=lambda crate: crate.reference):
        parts.append(f"==== {crate.name} {crate.version}: {crate.license}")
        for path in sorted(crate.directory.rglob("*")):
            if re.match("licen[cs]e|copying|copyright|notice", path.name, re.IGNORECASE) and path.is_file():
                parts += [f"---- {path.relative_to(crate.directory)}", path.read_text(errors="replace")]
    return "\n\n".join([*parts, (CONSOLE / "web/vendor/LICENSES.txt").read_text()])
