import type { BackupRecord } from '../../base/protocol/backup/records.ts'
import type { ScanEntry } from '../../base/protocol/reads/scan.ts'
import { runOperation } from '../../client/calls/promises.ts'
import type { ScanStream } from '../../client/operations/scans/scan.ts'
import { type Batches, mapBatches } from './merge.ts'

export const WHOLE_SCAN = {
  reverse: false,
  keysOnly: false,
  limit: undefined,
  consistency: 'strong'
} as const

/** Rejects with KeyMeshError or `signal.reason`. */
export async function* batchesOf(stream: ScanStream, signal?: AbortSignal): Batches<ScanEntry> {
  try {
    for (;;) {
      const { entries } = await runOperation(stream.read(), signal)
      if (entries.length === 0) return
      yield entries
    }
  } finally {
    stream.stop()
  }
}

export function deletionsOf(keys: Batches<{ readonly key: Uint8Array }>): Batches<BackupRecord> {
  return mapBatches(keys, (batch) => batch.map(({ key }) => ({ type: 'delete', key })))
}
