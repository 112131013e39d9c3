const TIMES = [
  ['d', 86_400_000],
  ['h', 3_600_000],
  ['m', 60_000],
  ['s', 1_000]
] as const

const SIZES = [
  ['GiB', 1024 ** 3],
  ['MiB', 1024 ** 2],
  ['KiB', 1024]
] as const

/** The unit prefix at index i multiplies by 1000^i, or by 1024^i in binary units. */
const POWERS = ['', 'k', 'm', 'g', 't']

const UNIT_MS = { ms: 1, s: 1_000, m: 60_000, h: 3_600_000, d: 86_400_000 } as const

const PART = /(\d{1,12}(?:\.\d{1,6})?)\s*(ms|s|m|h|d)\s*/y

/**
 * Parses a size such as `64KiB`, `1.5GiB` or `32MB` (32,000,000) into bytes. Returns undefined for
 * invalid text, including the ambiguous `32M`.
 */
export function parseSize(text: string): number | undefined {
  const [, digits, letter = '', binary] =
    /^(\d{1,15}(?:\.\d{1,6})?)\s*([kmgt]?)(i?)b$/i.exec(text.trim()) ?? []
  if (digits === undefined || (letter === '' && binary !== '')) return undefined
  const unitSize = (binary === '' ? 1_000 : 1_024) ** POWERS.indexOf(letter.toLowerCase())
  const size = unitSize === 1 ? Number(digits) : Math.round(Number(digits) * unitSize)
  return Number.isSafeInteger(size) ? size : undefined
}

/** Uses the largest unit that divides the size exactly. */
export function formatSize(bytes: number): string {
  return formatExact(bytes, SIZES) ?? `${bytes} bytes`
}

/** The inverse of `parseDuration`. */
export function formatDuration(ms: number): string {
  return formatExact(ms, TIMES) ?? `${ms}ms`
}

export function formatRoundedSize(bytes: number): string {
  const [unit, size] = SIZES.find(([, unitSize]) => bytes >= unitSize) ?? ['KiB', 1024]
  const count = bytes / size
  return `${count < 10 ? count.toFixed(1) : Math.round(count)} ${unit}`
}

export function formatRoundedDuration(ms: number): string {
  const [unit, size] = TIMES.find(([, unitSize]) => ms >= 2 * unitSize) ?? ['s', 1_000]
  return `${Math.max(1, Math.round(ms / size))}${unit}`
}

function formatExact(
  amount: number,
  units: readonly (readonly [name: string, size: number])[]
): string | undefined {
  const unit = units.find(([, size]) => amount >= size && amount % size === 0)
  return unit && `${amount / unit[1]}${unit[0]}`
}

/**
 * Parses a duration such as `500ms`, `1.5h` or `1h30m` (largest unit first) into milliseconds,
 * rounded up. Returns undefined for invalid text, including a number without a unit, which is
 * ambiguous.
 */
export function parseDuration(text: string): number | undefined {
  let ms = 0
  let last = Number.POSITIVE_INFINITY
  PART.lastIndex = 0
  for (let at = 0; at < text.length; at = PART.lastIndex) {
    const [, digits, unit] = PART.exec(text) ?? []
    const unitMs = UNIT_MS[unit as keyof typeof UNIT_MS] ?? last
    if (unitMs >= last) return undefined
    // Remove the floating-point error of products such as 1.1 * 3,600,000.
    ms += Number((Number(digits) * unitMs).toPrecision(15))
    last = unitMs
  }
  return text !== '' && ms <= Number.MAX_SAFE_INTEGER ? Math.ceil(ms) : undefined
}
