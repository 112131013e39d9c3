import { existsSync, readFileSync, writeFileSync } from 'node:fs'
import { join } from 'node:path'
import { checkOptions, InvalidOptions } from '../src/server/options.ts'
import { Refused } from './refused.ts'

export interface Shape {
  readonly nodes: number
  readonly replicas: number
  readonly partitions: number
}

const DEFAULTS: Shape = { nodes: 3, replicas: 3, partitions: 64 }
const NAMES = ['nodes', 'replicas', 'partitions'] as const
const NODES_MAX = 100
const FILE = 'cluster.json'

/** Throws a UserError if a count is out of range. */
export function checkShape(shape: Partial<Shape>): void {
  const { nodes, ...rest } = shape
  if (nodes !== undefined && !(Number.isSafeInteger(nodes) && nodes >= 1 && nodes <= NODES_MAX)) {
    throw new Refused(`nodes: must be an integer from 1 to ${NODES_MAX}, not ${nodes}`)
  }
  try {
    checkOptions({ data: '.', ...rest })
  } catch (cause) {
    if (cause instanceof InvalidOptions) throw new Refused(cause.message, { cause })
    throw cause
  }
}

/**
 * Returns the topology stored in `data`, or stores the requested one for a new cluster. Throws a
 * UserError if the two differ. `requested` must have passed `checkTopology`.
 */
export function settle(data: string, asked: Partial<Shape>): Shape {
  const file = join(data, FILE)
  if (!existsSync(file)) {
    const shape = { ...DEFAULTS, ...asked }
    writeFileSync(file, `${JSON.stringify(shape, null, 2)}\n`)
    return shape
  }
  const present = readShape(file)
  for (const name of NAMES) {
    if (asked[name] === undefined || asked[name] === present[name]) continue
    throw new Refused(
      `${data} holds a cluster with --${name} ${present[name]}: use that value, pass another ` +
        '--data, or delete the cluster with --fresh'
    )
  }
  return present
}

function readShape(file: string): Shape {
  const kept = readJson(file, 'restore it, or delete the cluster with --fresh') as Shape
  const isWhole = NAMES.every((name) => typeof kept[name] === 'number')
  if (!isWhole)
    throw new Refused(`${file} is damaged: restore it, or delete the cluster with --fresh`)
  checkShape(kept)
  return kept
}

/** Throws a UserError that includes `remedy` if the file does not contain a JSON object. */
export function readJson(file: string, remedy: string): object {
  let value: unknown
  try {
    value = JSON.parse(readFileSync(file, 'utf8'))
  } catch (cause) {
    if (!(cause instanceof SyntaxError)) throw cause
  }
  if (typeof value === 'object' && value !== null) return value
  throw new Refused(`${file} is damaged: ${remedy}`)
}
