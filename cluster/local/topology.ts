import { existsSync, readFileSync, writeFileSync } from 'node:fs'
import { join } from 'node:path'
import { checkOptions, InvalidOptions } from '../../src/node/options.ts'
import { UserError } from '../arguments.ts'

export interface Topology {
  readonly nodes: number
  readonly replicas: number
  readonly partitions: number
}

const DEFAULTS: Topology = { nodes: 3, replicas: 3, partitions: 64 }
const NAMES = ['nodes', 'replicas', 'partitions'] as const
const NODES_MAX = 100
const FILE = 'cluster.json'

/** Throws a UserError if a count is out of range. */
export function checkTopology(topology: Partial<Topology>): void {
  const { nodes, ...rest } = topology
  if (nodes !== undefined && !(Number.isSafeInteger(nodes) && nodes >= 1 && nodes <= NODES_MAX)) {
    throw new UserError(`nodes: must be an integer from 1 to ${NODES_MAX}, not ${nodes}`)
  }
  try {
    checkOptions({ data: '.', ...rest })
  } catch (cause) {
    if (cause instanceof InvalidOptions) throw new UserError(cause.message, { cause })
    throw cause
  }
}

/**
 * Returns the topology stored in `data`, or stores the requested one for a new cluster. Throws a
 * UserError if the two differ. `requested` must have passed `checkTopology`.
 */
export function resolveTopology(data: string, requested: Partial<Topology>): Topology {
  const file = join(data, FILE)
  if (!existsSync(file)) {
    const topology = { ...DEFAULTS, ...requested }
    writeFileSync(file, `${JSON.stringify(topology, null, 2)}\n`)
    return topology
  }
  const stored = readTopology(file)
  for (const name of NAMES) {
    if (requested[name] === undefined || requested[name] === stored[name]) continue
    throw new UserError(
      `${data} holds a cluster with --${name} ${stored[name]}: use that value, pass another ` +
        '--data, or delete the cluster with --fresh'
    )
  }
  return stored
}

function readTopology(file: string): Topology {
  const stored = readJson(file, 'restore it, or delete the cluster with --fresh') as Topology
  const isValid = NAMES.every((name) => typeof stored[name] === 'number')
  if (!isValid)
    throw new UserError(`${file} is damaged: restore it, or delete the cluster with --fresh`)
  checkTopology(stored)
  return stored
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
  throw new UserError(`${file} is damaged: ${remedy}`)
}
