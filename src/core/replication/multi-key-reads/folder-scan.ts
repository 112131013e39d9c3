import { compareBytes } from '../../../base/protocol/bytes.ts'
import type { Folders, MergedPage } from '../../../base/protocol/reads/merged-scan.ts'
import {
  type ScanEntry,
  type ScanRequest,
  spanOfPrefix
} from '../../../base/protocol/reads/scan.ts'
import { keyText } from '../../state/rows/row-keys.ts'
import { type MergedScan, REPLY_BYTES_MAX } from './merged-scan.ts'

/** Bounds the work of a request, and the recursion while all keys are cached. */
const ROUNDS_MAX = 64
/** A folder is probably followed by another folder, and a key outside folders by more such keys. */
const AFTER_FOLDER = { entriesMax: 1, share: 1 }
const AFTER_KEY = { entriesMax: 16, share: 4 }

/**
 * Answers a `merged-scan` that needs only one key of each folder. It reads the groups in rounds,
 * and each round begins after the last folder found. Later rounds may see a newer state, which is
 * safe.
 */
export class FolderScan {
  readonly #merged: Pick<MergedScan, 'read' | 'reply'>
  readonly #scan: ScanRequest
  readonly #folders: Folders
  readonly #found: ScanEntry[] = []
  /** The groups as of the latest round. */
  #served: MergedPage['served'] = []
  #rounds = 0
  #bytes = 0

  constructor(merged: Pick<MergedScan, 'read' | 'reply'>, scan: ScanRequest, folders: Folders) {
    this.#merged = merged
    this.#scan = scan
    this.#folders = folders
  }

  start(): void {
    this.#read(this.#scan.start, AFTER_FOLDER)
  }

  #read(start: Uint8Array, { entriesMax, share }: typeof AFTER_FOLDER): void {
    this.#merged.read({ scan: { ...this.#scan, start, entriesMax }, share }, (pages) => {
      // A group that is no longer served must stay in the reply, because it may have supplied the
      // only key of a folder.
      if (this.#served.some((page, i) => page && !pages.served[i])) this.#reply(start)
      else this.#add(pages)
    })
  }

  #add({ served, entries, next }: MergedPage): void {
    this.#served = served
    let folderEnd: Uint8Array | undefined
    for (const entry of entries) {
      if (folderEnd !== undefined && compareBytes(entry.key, folderEnd) < 0) continue
      folderEnd = endOfFolder(entry.key, this.#folders)
      this.#found.push(entry)
      this.#bytes += entry.key.length + entry.value.length
    }
    const start = next && folderEnd && compareBytes(folderEnd, next) > 0 ? folderEnd : next
    const { end, entriesMax } = this.#scan
    const isLast = start === undefined || (end !== undefined && compareBytes(start, end) >= 0)
    const isFull = this.#found.length >= entriesMax || this.#bytes >= REPLY_BYTES_MAX
    if (isLast || isFull || ++this.#rounds === ROUNDS_MAX) this.#reply(start)
    else this.#read(start, folderEnd === undefined ? AFTER_KEY : AFTER_FOLDER)
  }

  #reply(next: Uint8Array | undefined): void {
    this.#merged.reply({ served: this.#served, entries: this.#found, next })
  }
}

/**
 * The bound after all keys of the folder of `key`. Undefined if there is no such folder or bound.
 */
function endOfFolder(key: Uint8Array, { offset, delimiter }: Folders): Uint8Array | undefined {
  const at = keyText(key).indexOf(keyText(delimiter), offset)
  return at < 0
    ? undefined
    : spanOfPrefix(new Uint8Array(key.subarray(0, at + delimiter.length))).end
}
