"""Runs rows one after another and saves the results after each, so that a run can be resumed."""

import json
import sys
import time

import rows
from facts import cpu_ticks


class Run:
    """A step is the execution of one row, and has its name. With `resume`, the steps of earlier runs are kept
    until their row is measured again. Each step names its run."""

    def __init__(self, facts, path, resume):
        self.path, self.begun = path, time.monotonic()
        earlier = json.loads(path.read_text()) if resume and path.exists() else {}
        # run -> its commit, date, machine and options
        self.runs = earlier.get("runs", {})
        # step -> its run, its seconds and steal time (both with warm-ups), and its error if it failed
        self.steps = earlier.get("steps", {})
        self.measurements = earlier.get("measurements", [])
        self.name = str(max(map(int, self.runs), default=0) + 1)
        self.runs[self.name] = facts

    def result(self):
        failures = [{"row": step, "error": state["error"]} for step, state in self.steps.items() if "error" in state]
        used = {state["run"] for state in self.steps.values()}
        return {"runs": {name: facts for name, facts in self.runs.items() if name in used}, "steps": self.steps,
                "failures": failures, "measurements": self.measurements}

    def is_done(self, step):
        """Whether the step has succeeded with this binary on this kind of machine."""
        if step not in self.steps or "error" in self.steps[step]:
            return False
        then, now = self.runs[self.steps[step]["run"]], self.runs[self.name]
        return all(then.get(key) == now[key] for key in ("binary_sha256", "cpu", "file_system", "seconds", "sustained_seconds", "pairs"))

    def step(self, bench, step):
        """Runs a row and replaces its earlier results. A failure is recorded, and does not end the run."""
        print(f"== {step}, after {time.monotonic() - self.begun:.0f} s", file=sys.stderr, flush=True)
        bench.measurements = []
        begun, ticks, state = time.monotonic(), cpu_ticks(), {}
        try:
            rows.ROWS[step](bench)
        except Exception as error:
            state["error"] = f"{type(error).__name__}: {error}"
            print(f"   {step} failed: {state['error']}", file=sys.stderr, flush=True)
            bench.recover()
        stolen, total = (after - before for before, after in zip(ticks, cpu_ticks()))
        self.steps[step] = {"run": self.name, "seconds": round(time.monotonic() - begun),
                            "steal_percent": round(100 * stolen / max(total, 1), 1), **state}
        self.measurements = [one for one in self.measurements if one["step"] != step]
        self.measurements += [{"step": step, **one} for one in bench.measurements]
        self.save()

    def save(self):
        """Replaces the file atomically. It has one line per measurement."""
        if not self.path:
            return
        head = json.dumps({**self.result(), "measurements": []}, indent=1).removesuffix("]\n}")
        lines = ",\n".join(f"  {json.dumps(one)}" for one in self.measurements)
        self.path.parent.mkdir(parents=True, exist_ok=True)
        temporary = self.path.with_suffix(".tmp")
        temporary.write_text(f"{head}\n{lines}\n ]\n}}\n")
        temporary.replace(self.path)
