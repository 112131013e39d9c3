import { losslessText } from '../../base/protocol/encoding/lossless-text.ts'
import { quote } from './record.ts'

const KEYS_SHOWN_MAX = 10

/** Counts the keys that a message is about, and keeps the first ones as examples. */
export class KeyTally {
  count = 0
  examples = ''

  add(key: Uint8Array): void {
    if (++this.count > KEYS_SHOWN_MAX + 1) return
    if (this.count > 1) this.examples += ', '
    this.examples += this.count > KEYS_SHOWN_MAX ? '…' : quote(losslessText(key))
  }
}
