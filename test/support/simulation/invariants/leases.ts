import { equalBytes, utf8Text } from '../../../../src/base/protocol/bytes.ts'
import { decodeCommand } from '../../../../src/base/protocol/commands/command.ts'
import { partsOf } from '../../../../src/base/protocol/commands/operations.ts'
import type { GroupId } from '../../../../src/base/protocol/ids.ts'
import type { Entry } from '../../../../src/core/raft/types.ts'
import { decodeBody } from '../../../../src/core/state/log/log-entry.ts'
import { keyText } from '../../../../src/core/state/rows/row-keys.ts'
import type { StateMachine } from '../../../../src/core/state/state-machine.ts'
import { Violation } from '../../../../src/testing/simulation/violation.ts'

/**
 * Checks after each log entry that a leased key has not outlived its grant, unless a prepared
 * transaction holds it, and that the end of a grant would delete exactly the keys leased to it.
 */
export class LeaseInvariants {
  /** The keys that a command has ever tried to lease, by `keyText`. */
  readonly #keys = new Map<GroupId, Map<string, Uint8Array>>()

  onExecuted(state: StateMachine, { kind, index, data }: Entry): void {
    if (kind !== 'command' || !state.locks.wasUsed) return
    const keys = this.#keys.get(state.group) ?? new Map<string, Uint8Array>()
    this.#keys.set(state.group, keys)
    for (const key of leasedKeysIn(data)) keys.set(keyText(key), key.slice())
    const problem = keys.size === 0 ? undefined : findProblem(state, keys.values())
    if (problem !== undefined)
      throw new Violation(`group ${state.group}, entry ${index}: ${problem}`)
  }
}

function leasedKeysIn(entry: Uint8Array): readonly Uint8Array[] {
  return decodeBody(entry)
    .commands.flatMap((command) => partsOf(decodeCommand(command).operation))
    .flatMap(({ checks }) => checks)
    .flatMap((check) => (check.type === 'lock' && check.leasedKey ? [check.leasedKey] : []))
}

function findProblem(state: StateMachine, keys: Iterable<Uint8Array>): string | undefined {
  const tokens = [...state.locks.entries()].map(([, { token }]) => token).filter((one) => one > 0)
  const grants = tokens.map((token) => ({ token, leased: state.leases.keysOf(token) }))
  for (const key of keys) {
    const record = state.read(key)
    if (record === undefined) continue
    const { lease } = record
    const owners = grants.filter(({ leased }) => leased.some((one) => equalBytes(one, key)))
    const other = owners.find(({ token }) => token !== lease)
    if (other !== undefined) return `token ${other.token} would delete ${utf8Text(key)}`
    if (lease === undefined || owners.length > 0) continue
    if (tokens.includes(lease)) return `token ${lease} would not delete ${utf8Text(key)}`
    if (state.transactions.holderOf(key) === undefined)
      return `${utf8Text(key)} has outlived its grant with token ${lease}`
  }
  return undefined
}
