// Turns the node's metrics into chart points. The history is kept only in this page.

export const SPAN_MS = 300_000;
export const PERIOD_MS = 1000;
const LATENCY_SAMPLES = 5; // percentiles of a single second would jump
const SAMPLE = /^(\w+)(?:\{(.*)\})? (\S+)$/gm;
// Polling by this page, Prometheus and `quorate status` does not count as load.
const WATCHING = /command="(auth|quorate\.(ask|metrics|servers|status))"/;

function parse(text) {
  const sample = { time: performance.now(), commands: 0, keys: 0, buckets: new Map(), gauges: {} };
  for (const [, name, labels = "", digits] of text.matchAll(SAMPLE)) {
    const value = Number(digits);
    if (WATCHING.test(labels)) continue;
    if (name === "quorate_command_duration_seconds_count") {
      sample.commands += value;
    } else if (name === "quorate_command_duration_seconds_bucket") {
      const bound = Number(/\ble="([^"]+)"/.exec(labels)[1].replace("+Inf", "Infinity"));
      sample.buckets.set(bound, (sample.buckets.get(bound) ?? 0) + value);
    } else if (name === "quorate_keys") {
      sample.keys += value; // of one database
    } else if (!labels) {
      sample.gauges[name] = value;
    }
  }
  return sample;
}

/** Estimates a percentile of the commands between two samples, as Prometheus does. */
function percentile(share, before, after) {
  const upTo = (bound) => after.buckets.get(bound) - (before.buckets.get(bound) ?? 0);
  const rank = share * upTo(Infinity);
  if (!(rank > 0)) return NaN;
  let [lower, below] = [0, 0];
  for (const bound of [...after.buckets.keys()].sort((a, b) => a - b)) {
    if (bound === Infinity) break;
    if (upTo(bound) >= rank) return lower + ((bound - lower) * (rank - below)) / (upTo(bound) - below);
    [lower, below] = [bound, upTo(bound)];
  }
  return lower;
}

export class History {
  points = [];
  #samples = [];

  add(text) {
    const sample = parse(text);
    if (sample.commands < this.#samples.at(-1)?.commands) this.#samples = []; // a restart
    const [oldest, last] = [this.#samples[0], this.#samples.at(-1)];
    this.#samples = [...this.#samples, sample].slice(-LATENCY_SAMPLES);
    this.points = this.points.filter((point) => point.time > sample.time - SPAN_MS);
    this.points.push({
      time: sample.time,
      rate: last ? (1000 * (sample.commands - last.commands)) / (sample.time - last.time) : NaN,
      median: oldest ? percentile(0.5, oldest, sample) : NaN,
      slow: oldest ? percentile(0.99, oldest, sample) : NaN,
      clients: sample.gauges.quorate_connected_clients - 1, // without the request for the metrics
      keys: sample.keys,
      data: sample.gauges.quorate_data_bytes,
      dataLimit: sample.gauges.quorate_maxmemory_bytes,
      memory: sample.gauges.process_resident_memory_bytes,
    });
  }
}
