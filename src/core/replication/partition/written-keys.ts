import type { Operation } from '../../../base/protocol/commands/command.ts'
import { partsOf } from '../../../base/protocol/commands/operations.ts'

type Keyed = readonly { readonly key: Uint8Array }[]

/**
 * The keys that a proposed command may change, or undefined if it may change any key, or move
 * partitions. A new operation counts as such until it is listed here.
 */
export function writtenKeysOf(operation: Operation): Keyed | undefined {
  switch (operation.type) {
    case 'put':
    case 'delete':
    case 'increment':
    case 'touch':
    case 'once':
    case 'write-batch':
    case 'clear':
    case 'transact':
    case 'prepare-round':
    case 'decide-round':
      return partsOf(operation).flatMap(({ writes }) => writes)
    case 'store-batch':
      return operation.writes
    case 'restore':
      return operation.records
    // The state shows what these will write: intents, and pending chunks.
    case 'resolve':
    case 'resolve-round':
    case 'apply-chunk':
    // These remove only keys that are hidden already, or whose reads keep a logged check.
    case 'sweep':
    case 'sweep-sections':
    case 'release':
    case 'leave':
    case 'expire':
    // These change no key.
    case 'acquire':
    case 'renew':
    case 'checkpoint-locks':
    case 'claim':
    case 'decline':
    case 'abort':
    case 'forget':
    case 'tick':
    case 'close-session':
    case 'evict-sessions':
    case 'history':
    case 'backup':
    case 'purge-backup':
    case 'barrier':
    case 'sweep-pages':
      return []
    default:
      return undefined
  }
}
