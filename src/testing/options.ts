import { invalid } from '../base/protocol/errors.ts'
import { REPLICAS_MAX, TIMEOUT_MS_DEFAULT } from '../base/protocol/limits.ts'
import { SETTINGS } from '../base/protocol/settings/table.ts'
import {
  checkInteger,
  checkNames,
  checkTimeout,
  describeArgument
} from '../client/calls/arguments.ts'
import { checkPartitions } from '../client/keys/placement.ts'
import type { Fault, SimulateOptions } from './api.ts'
import { FAULT_DURATION_MS_DEFAULT, FAULTS, type FaultSettings } from './faults.ts'

const OPTIONS: readonly (keyof SimulateOptions)[] = [
  'seed',
  'nodes',
  'replicas',
  'partitions',
  'logs',
  'history',
  'clients',
  'faults',
  'faultDuration',
  'faultOverlap',
  'timeout',
  'timeLimit'
]
const PARTITIONS_MAX = 256
const NODES_MAX = 50
const CLIENTS_MAX = 1_000
const FAULT_DURATION_MS_MAX = 100_000

export type Settings = {
  [Name in Exclude<keyof SimulateOptions, 'seed' | 'faults'>]: NonNullable<SimulateOptions[Name]>
} & FaultSettings & {
    readonly seed: string
    /** Whether the program asked for `crash` by name, and so must have a process to crash. */
    readonly namesCrash: boolean
  }

export function checkSettings(options: SimulateOptions, defaultSeed: string): Settings {
  checkNames(options, OPTIONS)
  const { seed = defaultSeed, faults = [], faultOverlap = true } = options
  if (typeof faultOverlap !== 'boolean') {
    throw invalid(`faultOverlap must be true or false, not ${describeArgument(faultOverlap)}`)
  }
  if (typeof seed !== 'string' && !Number.isFinite(seed)) {
    throw invalid(`seed must be a number or a string, not ${describeArgument(seed)}`)
  }
  const nodes = checkInteger(options.nodes, 'nodes', 1, NODES_MAX) ?? 3
  const partitions = checkPartitions(
    checkInteger(options.partitions, 'partitions', 1, PARTITIONS_MAX) ?? 8
  )
  return {
    seed: String(seed),
    nodes,
    replicas:
      checkInteger(options.replicas, 'replicas', 1, Math.min(nodes, REPLICAS_MAX)) ??
      Math.min(3, nodes),
    partitions,
    logs: checkInteger(options.logs, 'logs', 1, partitions) ?? SETTINGS.logs.default,
    history:
      checkInteger(options.history, 'history', 0, SETTINGS.historyMs.type.schema.maximum) ?? 0,
    clients: checkInteger(options.clients, 'clients', 1, CLIENTS_MAX) ?? 2,
    faults: checkFaults(faults),
    namesCrash: faults !== 'all' && faults.includes('crash'),
    faultDuration:
      checkInteger(options.faultDuration, 'faultDuration', 1, FAULT_DURATION_MS_MAX) ??
      FAULT_DURATION_MS_DEFAULT,
    faultOverlap,
    timeout: checkTimeout(options.timeout) ?? TIMEOUT_MS_DEFAULT,
    timeLimit: checkInteger(options.timeLimit, 'timeLimit', 1) ?? 3_600_000
  }
}

function checkFaults(faults: readonly Fault[] | 'all'): readonly Fault[] {
  if (faults === 'all') return FAULTS
  const valid = `the valid faults are ${FAULTS.join(', ')}`
  if (!Array.isArray(faults)) throw invalid(`faults must be 'all' or an array; ${valid}`)
  for (const fault of faults) {
    if (!FAULTS.includes(fault)) throw invalid(`unknown fault ${describeArgument(fault)}; ${valid}`)
  }
  return faults
}
