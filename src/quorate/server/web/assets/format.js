// Formats numbers for display. An unknown value is shown as a dash.

const known = (format) => (value) => (Number.isFinite(value) ? format(value) : "–");
const rounded = (value) =>
  value.toLocaleString("en", value < 100 ? { maximumSignificantDigits: 2 } : { maximumFractionDigits: 0 });

export const number = known((value) => Math.round(value).toLocaleString("en"));

/** Returns the singular or plural of a noun, to follow `number(count)`. */
export const plural = (count, noun) => (Math.round(count) === 1 ? noun : `${noun}s`);

export const counted = (count, noun) => `${number(count)} ${plural(count, noun)}`;

export const size = known((bytes) => {
  const power = Math.min(3, Math.floor(Math.log2(bytes || 1) / 10));
  const value = bytes / 1024 ** power;
  return `${value.toLocaleString("en", { maximumFractionDigits: value < 100 ? 1 : 0 })} ${["B", "KiB", "MiB", "GiB"][power]}`;
});

export const duration = known((seconds) => {
  if (seconds === 0) return "0 s";
  if (seconds < 0.001) return `${rounded(seconds * 1e6)} µs`;
  if (seconds < 1) return `${rounded(seconds * 1000)} ms`;
  if (seconds < 120) return `${rounded(seconds)} s`;
  if (seconds < 7200) return `${rounded(seconds / 60)} min`;
  return seconds < 172800 ? `${rounded(seconds / 3600)} h` : `${rounded(seconds / 86400)} d`;
});
