"""Runs rows one after another and saves the results after each, so that a run can be resumed."""

import json
import sys
import time

import rows


class Run:
    """A step is one A B B A pass over one row, named ROW#PASS."""

    def __init__(self, facts, path, resume):
        self.path, self.begun = path, time.monotonic()
        self.facts, self.measurements = facts, []
        # step -> its seconds, and its error if it failed
        self.steps = {}
        if resume and path.exists():
            earlier = json.loads(path.read_text())
            if all(earlier["facts"].get(key) == facts[key] for key in ("binary_sha256", "cpu", "seconds")):
                print(f"resuming the run in {path}; delete that file to start again", file=sys.stderr)
                self.facts, self.measurements, self.steps = earlier["facts"], earlier["measurements"], earlier["steps"]

    def result(self):
        failures = [{"row": step, "error": state["error"]} for step, state in self.steps.items() if "error" in state]
        return {"facts": self.facts, "steps": self.steps, "failures": failures, "measurements": self.measurements}

    def forget(self, names):
        """Removes every pass of the rows `names`."""
        self.steps = {step: state for step, state in self.steps.items() if step.split("#")[0] not in names}
        self.measurements = [one for one in self.measurements if one["step"] in self.steps]

    def is_done(self, step):
        return step in self.steps and "error" not in self.steps[step]

    def step(self, bench, name, number=1):
        """Runs a step unless it is done. A failure is recorded, and does not end the run."""
        step = f"{name}#{number}"
        if self.is_done(step):
            return
        print(f"== {step}, after {time.monotonic() - self.begun:.0f} s", file=sys.stderr, flush=True)
        bench.measurements, bench.warm_seconds = [], 0
        begun, state = time.monotonic(), {}
        try:
            rows.ROWS[name](bench)
        except Exception as error:
            state["error"] = f"{type(error).__name__}: {error}"
            print(f"   {step} failed: {state['error']}", file=sys.stderr, flush=True)
            bench.recover()
        self.steps[step] = {"seconds": round(time.monotonic() - begun - bench.warm_seconds), **state}
        self.measurements = [one for one in self.measurements if one["step"] != step]
        self.measurements += [{"step": step, **one} for one in bench.measurements]
        self.save()

    def repeat(self, bench, names, count, seconds_max):
        """Repeats the rows `names` up to `count` times, as far as they fit within `seconds_max` of the start."""
        for number in range(2, count + 2):
            for name in names:
                first = f"{name}#1"
                if self.is_done(first) and time.monotonic() - self.begun + self.steps[first]["seconds"] < seconds_max:
                    self.step(bench, name, number)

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
