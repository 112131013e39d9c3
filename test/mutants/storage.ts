import type { Mutant } from './mutant.ts'

export const STORAGE_MUTANTS: readonly Mutant[] = [
  {
    id: 'M10',
    description: 'a failed sync of the log is ignored',
    edits: [
      {
        file: 'src/core/storage/log/log.ts',
        from: `      if (fault !== undefined) this.#fail(fault)
      else this.#onSynced(last, oldestNeeded)`,
        to: '      this.#onSynced(last, oldestNeeded)'
      },
      {
        file: 'src/core/storage/log/log.ts',
        from: 'if (fault === undefined && opened) this.#disk.syncDirectory(onSynced)',
        to: 'if (opened) this.#disk.syncDirectory(onSynced)'
      }
    ]
  },
  {
    id: 'M11',
    description: 'the log is truncated to the applied index instead of the durable index',
    edits: [
      {
        file: 'src/core/replication/maintenance/log-truncation.ts',
        from: 'const durable = this.#durableIndex(replica)',
        to: 'const durable = replica.states.applied.index'
      }
    ]
  },
  {
    id: 'M12',
    detectedBy: 'test/unit/core/storage/cache/write-back-cache-crash.slow.test.ts',
    description: 'the applied index and the state are written in separate batches',
    edits: [
      {
        file: 'src/core/storage/write-back-cache.ts',
        from: '    for (const group of frozen) group.freeze(batch)\n',
        to: `    const metaWrites: StateWrite[] = []
    for (const group of frozen) {
      group.freeze(batch)
      metaWrites.push(...batch.splice(-1))
    }
`
      },
      {
        file: 'src/core/storage/write-back-cache.ts',
        from: 'if (batch.length === 0) {',
        to: 'if (batch.length + metaWrites.length === 0) {'
      },
      {
        file: 'src/core/storage/write-back-cache.ts',
        from: `    this.#write(batch, (fault) => {
      this.#flushing = false
      this.#store.room.flushBytes = 0
      if (fault === undefined) for (const group of frozen) group.onFlushed()
      done(fault)
    })`,
        to: `    this.#write(batch, (first) => {
      if (first !== undefined) {
        done(first)
        return
      }
      this.#write(metaWrites, (fault) => {
        this.#flushing = false
        this.#store.room.flushBytes = 0
        if (fault === undefined) for (const group of frozen) group.onFlushed()
        done(fault)
      })
    })`
      }
    ]
  },
  {
    id: 'M29',
    detectedBy: 'test/unit/core/storage/log/log-crash.slow.test.ts',
    description: 'recovery truncates the log at a damaged record even if synced records follow',
    edits: [
      {
        file: 'src/core/storage/log/log-recovery.ts',
        from: 'if (batch > bad) return false',
        to: 'if (batch < 0) return false'
      }
    ]
  },
  {
    id: 'M33',
    detectedBy: 'test/unit/core/storage/log/log.test.ts',
    description: 'a log write that fails on a full disk is acknowledged',
    edits: [
      {
        file: 'src/core/storage/log/log.ts',
        from: '      this.#fail(error)\n      return\n    }\n    target.bytes += batch.length\n',
        to: `      this.#buffer.clear()
      this.#onSynced(this.#buffer.sequence, 0)
      return
    }
    target.bytes += batch.length
`
      }
    ]
  },
  {
    id: 'M164',
    description: 'a failed flush of the state is ignored',
    edits: [
      {
        file: 'src/core/replication/maintenance/flusher.ts',
        from: `      if (fault !== undefined) {
        this.#options.fatal(fault)
        return
      }
      this.#busy = false`,
        to: '      this.#busy = fault === null'
      }
    ]
  },
  {
    id: 'M880',
    detectedBy: 'test/unit/core/migration/stores/split-key-repair.long.test.ts',
    description: 'an older version above a newer one is kept',
    edits: [
      {
        file: 'src/core/migration/stores/misplaced-versions.ts',
        from: 'if (isOutdated) add(',
        to: 'if (false) add('
      }
    ]
  },
  {
    id: 'M881',
    detectedBy: 'test/unit/core/migration/stores/split-key-repair.long.test.ts',
    description: 'the repair deletes tables before its manifest is durable',
    edits: [
      {
        file: 'src/core/migration/stores/split-key-repair.ts',
        from: '  files.syncDirectoryNow(directory)\n  for (const [{ number }]',
        to: '  for (const [{ number }]'
      }
    ]
  },
  {
    id: 'M882',
    detectedBy: 'test/unit/core/migration/stores/split-key-repair.long.test.ts',
    description: 'the repair does not sync its files',
    edits: [
      {
        file: 'src/core/migration/stores/split-key-repair.ts',
        from: '  files.sync(name)\n',
        to: ''
      }
    ]
  },
  {
    id: 'M883',
    detectedBy: 'test/unit/core/migration/stores/split-key-repair.long.test.ts',
    description: 'the marker of a version that splits keys is trusted',
    edits: [
      {
        file: 'src/core/storage/leveldb/repair/marker.ts',
        from: '(\\d+) (\\S+) +$/.exec(text) ?? []\n  if (manifest === undefined || tag !== TAG)',
        to: '(\\d+) (\\S*) +$/.exec(text) ?? []\n  if (manifest === undefined)'
      }
    ]
  },
  {
    id: 'M890',
    detectedBy: 'test/unit/core/storage/leveldb/database/views.slow.test.ts',
    description: 'a snapshot is open while batches are written',
    edits: [
      {
        file: 'src/core/storage/leveldb/database/database.ts',
        from: '    await level.open()\n',
        to: '    await level.open()\n    level.snapshot()\n'
      }
    ]
  },
  {
    id: 'M891',
    detectedBy: 'test/unit/core/storage/leveldb/database/database.slow.test.ts',
    description: 'a batch does not wait for the running reads',
    edits: [
      {
        file: 'src/core/storage/leveldb/database/database.ts',
        from: 'if (this.#readCount > 0) await',
        to: 'if (this.#readCount < 0) await'
      }
    ]
  },
  {
    id: 'M892',
    detectedBy: 'test/unit/core/storage/leveldb/database/views.slow.test.ts',
    description: 'a second write replaces the old value that a view needs',
    edits: [
      {
        file: 'src/core/storage/leveldb/database/old-values.ts',
        from: 'const earlier = saved.get(key)',
        to: 'const earlier = undefined'
      }
    ]
  },
  {
    id: 'M893',
    detectedBy: 'test/simulation/storage/damaged-replica.long.test.ts',
    description: 'a damaged replica does not hand over its log',
    edits: [
      {
        file: 'src/core/integrity/damaged-replicas.ts',
        from: '      replica.campaign()\n',
        to: ''
      }
    ]
  },
  {
    id: 'M894',
    detectedBy: 'test/simulation/storage/damaged-replica.long.test.ts',
    description: 'a leader does not verify the snapshot that it sends',
    edits: [
      {
        file: 'src/core/replication/snapshots/snapshot-sender.ts',
        from: 'fault ?? this.#findDamage(entries)',
        to: 'fault'
      }
    ]
  },
  {
    id: 'M895',
    detectedBy: 'test/unit/core/storage/leveldb/repair/block-damage.long.test.ts',
    description: 'a block with keys out of order counts as damage to single groups',
    edits: [
      {
        file: 'src/core/storage/leveldb/repair/block-damage.ts',
        from: 'if (!isSafeToRead(this.#directory, damaged.bytes, block)) return false',
        to: ''
      }
    ]
  },
  {
    id: 'M170',
    detectedBy: 'test/unit/core/storage/leveldb/verification/verified-store.slow.test.ts',
    description: 'a read uses a table whose checksums are not verified',
    edits: [
      {
        file: 'src/core/storage/leveldb/verification/verified-store.ts',
        from: 'verification.verifyGet(key)',
        to: 'undefined'
      }
    ]
  },
  {
    id: 'M171',
    detectedBy: 'test/unit/core/storage/leveldb/verification/verified-store.slow.test.ts',
    description: 'a compaction may copy a table that is not verified',
    edits: [
      {
        file: 'src/core/storage/leveldb/verification/table-verifier.ts',
        from: 'if (this.isDone) return undefined',
        to: 'if (this.#directory) return undefined'
      }
    ]
  },
  {
    id: 'M172',
    detectedBy: 'test/unit/core/storage/leveldb/verification/verified-store.slow.test.ts',
    description: 'a store with a damaged write-ahead log counts as verified',
    edits: [
      {
        file: 'src/core/storage/leveldb/verification/table-verifier.ts',
        from: '    checkWriteAheadLogs(logs)\n',
        to: ''
      }
    ]
  },
  {
    id: 'M173',
    detectedBy: 'test/unit/core/storage/leveldb/verification/verified-store.slow.test.ts',
    description: 'a store stays verified when another program has opened it',
    edits: [
      {
        file: 'src/core/storage/leveldb/verification/verified-store.ts',
        from: 'marker?.manifest !== name',
        to: 'marker === undefined'
      }
    ]
  },
  {
    id: 'M180',
    detectedBy: 'test/unit/core/storage/leveldb/verification/verified-store.slow.test.ts',
    description: 'damage that a compaction has copied is served after a restart',
    edits: [
      {
        file: 'src/core/storage/leveldb/verification/compaction-verifier.ts',
        from: 'checkTable(file, table, this.#confine)',
        to: 'void file'
      }
    ]
  },
  {
    id: 'M181',
    detectedBy: 'test/unit/core/storage/leveldb/verification/verified-store.slow.test.ts',
    description: 'damage that a compaction has copied is served after a crash',
    edits: [
      {
        file: 'src/core/storage/leveldb/verification/compaction-verifier.ts',
        from: 'checkTable(readFrom(path.join(directory, link), 0), table)',
        to: ''
      }
    ]
  },
  {
    id: 'M182',
    detectedBy: 'test/unit/core/storage/leveldb/verification/verified-store.slow.test.ts',
    description: 'a compacted table that could not be read counts as verified',
    edits: [
      {
        file: 'src/core/storage/leveldb/verification/compaction-verifier.ts',
        from: 'this.#missed?.first ?? this.#position',
        to: 'this.#position'
      }
    ]
  },
  {
    id: 'M183',
    detectedBy: 'test/unit/core/storage/leveldb/verification/verified-store.slow.test.ts',
    description: 'a row check covers compactions that happened after it began',
    edits: [
      {
        file: 'src/core/storage/leveldb/verification/compaction-verifier.ts',
        from: 'last < first ? undefined : { first, last }',
        to: 'undefined'
      }
    ]
  },
  {
    id: 'M174',
    detectedBy: 'test/simulation/fairness/stored-data.slow.test.ts',
    description: 'the rows of a store with intact files are never verified',
    edits: [
      {
        file: 'src/core/integrity/state-verifier.ts',
        from: '      this.#deferred.push(group)\n',
        to: ''
      }
    ]
  },
  {
    id: 'M175',
    detectedBy: 'test/simulation/fairness/stored-data.slow.test.ts',
    description: 'a node that found damage trusts its store at the next start',
    edits: [
      {
        file: 'src/core/server/node.ts',
        from: 'this.deps.store.verification?.revoke()',
        to: 'void 0'
      }
    ]
  },
  {
    id: 'M850',
    detectedBy: 'test/unit/core/storage/cache/key-filter.slow.test.ts',
    description: 'a key filter lacks the keys of the flush in progress',
    edits: [
      {
        file: 'src/core/storage/cache/key-filter.ts',
        from: 'flushing.map(({ hash }) => hash)',
        to: '[]'
      }
    ]
  },
  {
    id: 'M851',
    detectedBy: 'test/unit/core/storage/cache/key-filter.slow.test.ts',
    description: 'a key filter lacks the keys that are flushed during its scan',
    edits: [
      {
        file: 'src/core/storage/cache/key-filter.ts',
        from: 'this.#build?.hashes.push(hash)',
        to: ''
      }
    ]
  },
  {
    id: 'M852',
    detectedBy: 'test/unit/core/storage/cache/key-filter.slow.test.ts',
    description: 'a key filter outlasts a snapshot',
    edits: [
      { file: 'src/core/storage/cache/group-cache.ts', from: 'this.#storedKeys.clear()', to: '' }
    ]
  },
  {
    id: 'M1560',
    detectedBy: 'test/simulation/cluster/restart-checks.slow.test.ts',
    description: 'a member omits its records whatever the digest of a boot query',
    edits: [
      {
        file: 'src/core/mesh/membership/boot-filters.ts',
        from: 'equalBytes(filter.digest, digestOf(runningBoots(membership)))',
        to: 'true'
      }
    ]
  },
  {
    id: 'M1561',
    detectedBy: 'test/simulation/cluster/restart-checks.slow.test.ts',
    description: 'a member that holds back its first report is not awaited in a boot check',
    edits: [
      {
        file: 'src/core/mesh/membership/boot-checks.ts',
        from: 'detector.awaitsReportOf(id)',
        to: 'false'
      }
    ]
  },
  {
    id: 'M8700',
    detectedBy: 'test/unit/core/storage/leveldb/verification/read-verifier.long.test.ts',
    description: 'a page of an iterator is used without a check of its blocks',
    edits: [
      {
        file: 'src/core/storage/leveldb/database/pages.ts',
        from: 'verify(stretches.length > 0 ? stretches : [[gte, lt]])',
        to: ''
      }
    ]
  },
  {
    id: 'M8701',
    detectedBy: 'test/simulation/storage/hidden-rows.slow.test.ts',
    description: 'a get trusts a miss although the key index lists the key',
    edits: [
      {
        file: 'src/core/storage/index/key-index.ts',
        from: 'rows.verification?.verifyKey(key)',
        to: 'undefined'
      }
    ]
  },
  {
    id: 'M8702',
    detectedBy: 'test/simulation/storage/lost-rows.long.test.ts',
    description: 'the sweep after a flush reads the values that it deletes',
    edits: [
      {
        file: 'src/core/state/keys/keys.ts',
        from: "this.#load(key, dataKey(key), context, 'head')\n      return stored &&",
        to: "this.#load(key, dataKey(key), context, 'whole')\n      return stored &&"
      }
    ]
  },
  {
    id: 'M8703',
    detectedBy: 'test/unit/core/storage/values/rollback.test.ts',
    description: 'a value file is deleted although a rollback of the store can need it',
    edits: [
      {
        file: 'src/core/storage/values/collector.ts',
        from: 'if (!isFull && !this.#settled.has(file)) continue',
        to: ''
      }
    ]
  }
]
