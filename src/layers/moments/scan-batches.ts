import type { BackupRecord } from '../../base/protocol/backup/records.ts'
import { failure } from '../../base/protocol/errors.ts'
import type { ScanEntry } from '../../base/protocol/reads/scan.ts'
import { toPromise } from '../../client/calls/promises.ts'
import type { ScanBatch, ScanStream } from '../../client/operations/scans/scan.ts'
import { type Batches, mapBatches } from './merge.ts'

export const WHOLE_SCAN = {
  reverse: false,
  keysOnly: false,
  limit: undefined,
  consistency: 'strong'
} as const

const CANCELLED = { ok: false, failure: failure('timeout', 'the scan was cancelled') } as const

/** Rejects with KeyMeshError or `signal.reason`. */
export async function* batchesOf(stream: ScanStream, signal?: AbortSignal): Batches<ScanEntry> {
  try {
    for (;;) {
      const { entries } = await toPromise<ScanBatch>(signal, (done) => {
        stream.next(done)
        return () => done(CANCELLED)
      })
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
