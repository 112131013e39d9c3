/**
 * The top of a chart's axis: the least round number that is at least `max`. Its half is round too.
 */
export function axisTop(max: number): number {
  if (max <= 1) return 1
  const magnitude = 10 ** Math.floor(Math.log10(max))
  return ([1, 2, 4, 6, 8].find((step) => step * magnitude >= max) ?? 10) * magnitude
}

const COMPACT = new Intl.NumberFormat('en', { notation: 'compact' })

/** Returns for example `0.5`, `400` or `20 k`. */
const tickText = (value: number): string =>
  COMPACT.format(value).replace('K', 'k').replace(/[a-z]/i, '\u00a0$&')

/** The labels of the top, the middle and the bottom of an axis. Only the first has the unit. */
export function axisLabels(top: number, unit?: string): string[] {
  if (unit === 'ms' && top >= 1_000) return axisLabels(top / 1_000, 's')
  return [tickText(top) + (unit ? ` ${unit}` : ''), tickText(top / 2), '0']
}
