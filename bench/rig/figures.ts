/** Summary of repeated measurements. */
export interface Spread {
  readonly median: number
  readonly min: number
  readonly max: number
}

export function spread(values: readonly number[]): Spread {
  const sorted = [...values].sort((a, b) => a - b)
  return { median: at(sorted, 0.5), min: sorted[0] ?? 0, max: sorted.at(-1) ?? 0 }
}

/** The quantile `share` of sorted values, interpolated linearly; 0 if there are none. */
export function at(sorted: readonly number[], share: number): number {
  if (sorted.length === 0) return 0
  const position = (sorted.length - 1) * share
  const below = sorted[Math.floor(position)] ?? 0
  const above = sorted[Math.ceil(position)] ?? 0
  return below + (above - below) * (position - Math.floor(position))
}

/** Formats as `12,345` in any locale. */
export function whole(value: number): string {
  return String(Math.round(value)).replace(/\B(?=(\d{3})+$)/g, ',')
}

/** Formats with about three significant digits: `0.123`, `12.3`, `1,234`. */
export function digits(value: number): string {
  if (value >= 100) return whole(value)
  return value.toFixed(value >= 10 ? 1 : value >= 1 ? 2 : 3)
}

/** Rounds to five significant digits for result files. */
export function rounded(value: number): number {
  return Number(value.toPrecision(5))
}
