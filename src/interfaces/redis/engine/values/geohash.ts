// A position is stored as the score of a sorted set: 26 bits each of longitude and latitude,
// interleaved. The constants are those of Redis, so that scores and distances are the same.

export const LONGITUDE_MAX = 180
/** The limit of the Web Mercator projection. */
export const LATITUDE_MAX = 85.05112878
const AXIS_BITS = 26
const EARTH_RADIUS_METERS = 6_372_797.560856
const HALF_EQUATOR_METERS = 20_037_726.37
const RADIANS_PER_DEGREE = Math.PI / 180
const BASE32 = '0123456789bcdefghjkmnpqrstuvwxyz'

export type Position = readonly [longitude: number, latitude: number]

/** Sizes are in meters. */
export type Shape =
  | { readonly kind: 'circle'; readonly radius: number }
  | { readonly kind: 'box'; readonly width: number; readonly height: number }

export function toScore([longitude, latitude]: Position, latitudeMax = LATITUDE_MAX): number {
  const last = 2 ** AXIS_BITS - 1
  const column = Math.min(cellOf(longitude, LONGITUDE_MAX, AXIS_BITS), last)
  return interleave(column, Math.min(cellOf(latitude, latitudeMax, AXIS_BITS), last))
}

/** Returns the center of the score's cell. */
export function toPosition(score: number): Position {
  // Decode one extra bit per axis. Redis sets it for a coordinate that is exactly at the upper
  // limit.
  const low = Math.floor(score) | 0
  const high = Math.floor(score / 2 ** 32) & (4 ** (AXIS_BITS + 1 - 16) - 1)
  const row = evenBits(low) | (evenBits(high) << 16)
  const column = evenBits(low >>> 1) | (evenBits(high >>> 1) << 16)
  return [centerOf(column, LONGITUDE_MAX), centerOf(row, LATITUDE_MAX)]
}

/** Returns the standard geohash. Like Redis, it sets the eleventh character to 0. */
export function toGeohash(position: Position): string {
  const digits = Math.floor(toScore(position, 90) / 4)
    .toString(32)
    .padStart(10, '0')
  return `${digits}0`.replace(/./g, (digit) => BASE32.charAt(Number.parseInt(digit, 32)))
}

/** The great-circle distance in meters, by the haversine formula. */
export function distance(a: Position, b: Position): number {
  const [fromLatitude, toLatitude] = [a[1] * RADIANS_PER_DEGREE, b[1] * RADIANS_PER_DEGREE]
  const east = Math.sin((b[0] * RADIANS_PER_DEGREE - a[0] * RADIANS_PER_DEGREE) / 2)
  if (east === 0) return EARTH_RADIUS_METERS * Math.abs(toLatitude - fromLatitude)
  const north = Math.sin((toLatitude - fromLatitude) / 2)
  const haversine = north * north + Math.cos(fromLatitude) * Math.cos(toLatitude) * east * east
  return 2 * EARTH_RADIUS_METERS * Math.asin(Math.min(Math.sqrt(haversine), 1))
}

export function contains(center: Position, shape: Shape, point: Position): boolean {
  if (shape.kind === 'circle') return distance(center, point) <= shape.radius
  const onMeridian: Position = [center[0], point[1]]
  return (
    distance(center, onMeridian) <= shape.height / 2 &&
    distance(onMeridian, point) <= shape.width / 2
  )
}

/** A cell and its neighbors as steps east and north, in the order in which Redis searches them. */
const NEIGHBORS = [
  [0, 0],
  [0, 1],
  [0, -1],
  [1, 0],
  [-1, 0],
  [1, 1],
  [-1, 1],
  [1, -1],
  [-1, -1]
] as const

/** Returns up to nine disjoint ranges of scores that together cover the shape. */
export function coveringRanges(center: Position, shape: Shape): [start: number, end: number][] {
  const [longitudeReach, latitudeReach] = reachOf(center, shape)
  for (let bits = initialBits(center, shape); ; bits--) {
    const columns = cellsAround(center[0], longitudeReach, LONGITUDE_MAX, bits)
    const rows = cellsAround(center[1], latitudeReach, LATITUDE_MAX, bits)
    if (bits > 1 && [columns, rows].some(({ low, high }) => low < -1 || high > 1)) continue
    const mask = 2 ** bits - 1
    const cells = NEIGHBORS.filter(
      ([east, north]) =>
        east >= columns.low && east <= columns.high && north >= rows.low && north <= rows.high
    ).map(([east, north]) => interleave((columns.cell + east) & mask, (rows.cell + north) & mask))
    const scoresPerCell = 4 ** (AXIS_BITS - bits)
    return Array.from(new Set(cells), (cell) => [cell * scoresPerCell, (cell + 1) * scoresPerCell])
  }
}

/** Chooses cells of about the shape's size. Cells are narrower near the poles. */
function initialBits([, latitude]: Position, shape: Shape): number {
  const radius = shape.kind === 'circle' ? shape.radius : Math.hypot(shape.width, shape.height) / 2
  const polarBits = [66, 80].filter((limit) => Math.abs(latitude) > limit).length
  const bits = Math.ceil(Math.log2(HALF_EQUATOR_METERS / radius)) - 1 - polarBits
  return Math.min(Math.max(bits, 1), AXIS_BITS)
}

/** Returns upper bounds, in degrees, on how far the shape extends from its center. */
function reachOf([, latitude]: Position, shape: Shape): Position {
  const angleOf = (meters: number): number => Math.min(meters / EARTH_RADIUS_METERS, Math.PI)
  const north = angleOf(shape.kind === 'circle' ? shape.radius : shape.height / 2)
  const east = angleOf(shape.kind === 'circle' ? shape.radius : shape.width / 2)
  const highestLatitude = Math.min(Math.abs(latitude) * RADIANS_PER_DEGREE + north, Math.PI / 2)
  const longitude = 2 * Math.asin(Math.min(Math.sin(east / 2) / Math.cos(highestLatitude), 1))
  return [longitude / RADIANS_PER_DEGREE, north / RADIANS_PER_DEGREE]
}

/**
 * Returns the cell at `degrees`, and the offsets from it of the first and last cell within `reach`.
 */
function cellsAround(degrees: number, reach: number, max: number, bits: number) {
  const cell = cellOf(degrees, max, bits)
  const low = cellOf(degrees - reach, max, bits) - cell
  return { cell, low, high: cellOf(degrees + reach, max, bits) - cell }
}

function cellOf(degrees: number, max: number, bits: number): number {
  return Math.floor(((degrees + max) / (2 * max)) * 2 ** bits)
}

function centerOf(cell: number, max: number): number {
  const edge = (index: number): number => -max + (index / 2 ** AXIS_BITS) * (2 * max)
  return Math.min((edge(cell) + edge(cell + 1)) / 2, max)
}

function interleave(column: number, row: number): number {
  let score = 0
  for (let bit = AXIS_BITS - 1; bit >= 0; bit--) {
    score = score * 4 + ((column >> bit) & 1) * 2 + ((row >> bit) & 1)
  }
  return score
}

/** Packs the bits 0, 2, 4 and so on of a 32-bit number into 16 bits. */
function evenBits(word: number): number {
  let bits = word & 0x55555555
  bits = (bits | (bits >>> 1)) & 0x33333333
  bits = (bits | (bits >>> 2)) & 0x0f0f0f0f
  bits = (bits | (bits >>> 4)) & 0x00ff00ff
  return (bits | (bits >>> 8)) & 0xffff
}
