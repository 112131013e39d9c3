import type { Mutant } from './mutant.ts'

/** The log, the store, their repair, and the splits and merges of logs. */
export const DURABILITY_MUTANTS: readonly Mutant[] = [
  {
    id: 'M10',
    description: 'a failed sync of the log is ignored',
    edits: [
      {
        file: 'src/core/storage/log/log.ts',
        from:
          '      if (fault !== undefined) this.#fail(fault)\n' +
          '      else this.#onSynced(last, oldestNeeded)',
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
    description: 'the applied index and the state are written in separate batches',
    detectedBy: 'test/unit/core/storage/cache/write-back-cache-crash.slow.test.ts',
    edits: [
      {
        file: 'src/core/storage/write-back-cache.ts',
        from: '    for (const group of frozen) group.freeze(batch)\n',
        to:
          '    const metaWrites: StateWrite[] = []\n' +
          '    for (const group of frozen) {\n' +
          '      group.freeze(batch)\n' +
          '      metaWrites.push(...batch.splice(-1))\n' +
          '    }\n'
      },
      {
        file: 'src/core/storage/write-back-cache.ts',
        from: 'if (batch.length === 0) {',
        to: 'if (batch.length + metaWrites.length === 0) {'
      },
      {
        file: 'src/core/storage/write-back-cache.ts',
        from:
          '    this.#write(batch, (fault) => {\n' +
          '      this.#flushing = false\n' +
          '      this.#store.room.flushBytes = 0\n' +
          '      if (fault === undefined) onFlushed()\n' +
          '      done(fault)\n' +
          '    })',
        to:
          '    this.#write(batch, (first) => {\n' +
          '      if (first !== undefined) {\n' +
          '        done(first)\n' +
          '        return\n' +
          '      }\n' +
          '      this.#write(metaWrites, (fault) => {\n' +
          '        this.#flushing = false\n' +
          '        this.#store.room.flushBytes = 0\n' +
          '        if (fault === undefined) onFlushed()\n' +
          '        done(fault)\n' +
          '      })\n' +
          '    })'
      }
    ]
  },
  {
    id: 'M14',
    description: 'a received snapshot loses its sessions, locks and transactions',
    edits: [
      {
        file: 'src/core/replication/snapshots/snapshot-receiver.ts',
        from: 'this.#writer.put(entries,',
        to: 'this.#writer.put(entries.filter(([key]) => ![0x73, 0x6c, 0x74].includes(key[0] ?? 0)),'
      }
    ]
  },
  {
    id: 'M29',
    description: 'recovery truncates the log at a damaged record even if synced records follow',
    detectedBy: 'test/unit/core/storage/log/log-crash.slow.test.ts',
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
    description: 'a log write that fails on a full disk is acknowledged',
    detectedBy: 'test/unit/core/storage/log/log.test.ts',
    edits: [
      {
        file: 'src/core/storage/log/log.ts',
        from: '      this.#fail(error)\n      return\n    }\n    target.bytes += batch.length\n',
        to:
          '      this.#buffer.clear()\n' +
          '      this.#onSynced(this.#buffer.sequence, 0)\n' +
          '      return\n' +
          '    }\n' +
          '    target.bytes += batch.length\n'
      }
    ]
  },
  {
    id: 'M164',
    description: 'a failed flush of the state is ignored',
    edits: [
      {
        file: 'src/core/replication/maintenance/flusher.ts',
        from:
          '      if (fault !== undefined) {\n' +
          '        this.#options.fatal(fault)\n' +
          '        return\n' +
          '      }\n' +
          '      this.#busy = false',
        to: '      this.#busy = fault === null'
      }
    ]
  },
  {
    id: 'M170',
    description: 'a read uses a table whose checksums are not verified',
    detectedBy: 'test/unit/core/storage/leveldb/verification/verified-store.slow.test.ts',
    edits: [
      {
        file: 'src/core/storage/leveldb/verification/verified-store.ts',
        from: 'reads.verifyGet(key, isFound)',
        to: 'void [reads, isFound]'
      }
    ]
  },
  {
    id: 'M171',
    description: 'a compaction may copy a table that is not verified',
    detectedBy: 'test/unit/core/storage/leveldb/verification/verified-store.slow.test.ts',
    edits: [
      {
        file: 'src/core/storage/leveldb/verification/table-verifier.ts',
        from: 'if (this.isDone || bytes === this.#manifestBytes) return undefined',
        to: 'if (this.#directory) return undefined'
      }
    ]
  },
  {
    id: 'M172',
    description: 'a store with a damaged write-ahead log counts as verified',
    detectedBy: 'test/unit/core/storage/leveldb/verification/verified-store.slow.test.ts',
    edits: [
      {
        file: 'src/core/storage/leveldb/verification/table-verifier.ts',
        from: 'checkWriteAheadLogs(logs.map(',
        to: 'checkWriteAheadLogs(logs.slice(0, 0).map('
      }
    ]
  },
  {
    id: 'M173',
    description: 'a store stays verified when another program has opened it',
    detectedBy: 'test/unit/core/storage/leveldb/verification/verified-store.slow.test.ts',
    edits: [
      {
        file: 'src/core/storage/leveldb/verification/verified-store.ts',
        from: 'marker?.manifest !== name',
        to: 'marker === undefined'
      }
    ]
  },
  {
    id: 'M174',
    description: 'the rows of a store with intact files are never verified',
    detectedBy: 'test/simulation/fairness/stored-data.slow.test.ts',
    edits: [
      {
        file: 'src/core/integrity/state-verifier.ts',
        from: '    this.#deferred.push(group)\n',
        to: ''
      }
    ]
  },
  {
    id: 'M175',
    description: 'a node that found damage trusts its store at the next start',
    detectedBy: 'test/simulation/fairness/stored-data.slow.test.ts',
    edits: [
      {
        file: 'src/core/server/node.ts',
        from: 'this.deps.store.verification?.revoke()',
        to: 'void 0'
      }
    ]
  },
  {
    id: 'M180',
    description: 'damage that a compaction has copied is served after a restart',
    detectedBy: 'test/unit/core/storage/leveldb/verification/verified-store.slow.test.ts',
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
    description: 'damage that a compaction has copied is served after a crash',
    detectedBy: 'test/unit/core/storage/leveldb/verification/verified-store.slow.test.ts',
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
    description: 'a compacted table that could not be read counts as verified',
    detectedBy: 'test/unit/core/storage/leveldb/verification/verified-store.slow.test.ts',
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
    description: 'a row check covers compactions that happened after it began',
    detectedBy: 'test/unit/core/storage/leveldb/verification/verified-store.slow.test.ts',
    edits: [
      {
        file: 'src/core/storage/leveldb/verification/compaction-verifier.ts',
        from: 'last < first ? undefined : { first, last }',
        to: 'undefined'
      }
    ]
  },
  {
    id: 'M850',
    description: 'a key filter lacks the keys of the flush in progress',
    detectedBy: 'test/unit/core/storage/cache/key-filter.slow.test.ts',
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
    description: 'a key filter lacks the keys that are flushed during its scan',
    detectedBy: 'test/unit/core/storage/cache/key-filter.slow.test.ts',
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
    description: 'a key filter outlasts a snapshot',
    detectedBy: 'test/unit/core/storage/cache/key-filter.slow.test.ts',
    edits: [
      { file: 'src/core/storage/cache/group-cache.ts', from: 'this.#storedKeys.clear()', to: '' }
    ]
  },
  {
    id: 'M880',
    description: 'an older version above a newer one is kept',
    detectedBy: 'test/unit/core/migration/stores/split-key-repair.long.test.ts',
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
    description: 'the repair deletes tables before its manifest is durable',
    detectedBy: 'test/unit/core/migration/stores/split-key-repair.long.test.ts',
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
    description: 'the repair does not sync its files',
    detectedBy: 'test/unit/core/migration/stores/split-key-repair.long.test.ts',
    edits: [
      {
        file: 'src/core/migration/stores/split-key-repair.ts',
        from: '  files.sync(name)\n',
        to: ''
      }
    ]
  },
  {
    id: 'M890',
    description: 'a snapshot is open while batches are written',
    detectedBy: 'test/unit/core/storage/leveldb/database/views.slow.test.ts',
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
    description: 'a batch does not wait for the running reads',
    detectedBy: 'test/unit/core/storage/leveldb/database/database.slow.test.ts',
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
    description: 'a second write replaces the old value that a view needs',
    detectedBy: 'test/unit/core/storage/leveldb/database/views.slow.test.ts',
    edits: [
      {
        file: 'src/core/storage/leveldb/database/old-values.ts',
        from: 'const earlier = saved.get(key)',
        to: 'const earlier = undefined'
      }
    ]
  },
  {
    id: 'M894',
    description: 'a leader does not verify the snapshot that it sends',
    detectedBy: 'test/simulation/storage/damaged-replica.long.test.ts',
    edits: [
      {
        file: 'src/core/replication/snapshots/snapshot-sender.ts',
        from: 'fault ?? this.#findDamage(entries)',
        to: 'fault'
      }
    ]
  },
  {
    id: 'M1600',
    description: 'a reference is written although its value is not synced',
    edits: [
      {
        file: 'src/core/storage/values/value-files.ts',
        from: '    output.sync((fault) => {',
        to: '    this.#disk.syncDirectory((fault) => {'
      }
    ]
  },
  {
    id: 'M1701',
    description: 'a member offers a release that it has not flushed',
    detectedBy: 'test/simulation/logs/changes.slow.test.ts',
    edits: [
      {
        file: 'src/core/placement/log-changes/log-changer.ts',
        from: ' && flusher.durableIndex(log) >= release.index',
        to: ''
      }
    ]
  },
  {
    id: 'M1702',
    description: 'the source of a merge resumes without a refusal',
    detectedBy: 'test/simulation/logs/changes.slow.test.ts',
    edits: [
      {
        file: 'src/core/placement/log-changes/log-changer.ts',
        from: '      isRefused: false',
        to: '      isRefused: true'
      }
    ]
  },
  {
    id: 'M1704',
    description: 'a new log takes part in Raft before its split is flushed',
    detectedBy: 'test/simulation/logs/changes.slow.test.ts',
    edits: [
      {
        file: 'src/core/replication/log/log-replica.ts',
        from: 'if (message.to !== this.id || this.#isSuspended) return',
        to: 'if (message.to !== this.id) return'
      }
    ]
  },
  {
    id: 'M1706',
    description: 'a follower installs a snapshot in place of a split that it has',
    detectedBy: 'test/simulation/logs/repairs.slow.test.ts',
    edits: [
      {
        file: 'src/core/replication/snapshots/incoming-snapshots.ts',
        from: 'index <= log.states.applied.index || log.raft.term(index) !== splitTerm',
        to: 'index >= 0'
      }
    ]
  },
  {
    id: 'M1707',
    description: 'a released replica is kept although its target has refused it',
    detectedBy: 'test/simulation/logs/repairs.slow.test.ts',
    edits: [
      {
        file: 'src/core/local-replicas/local-replicas.ts',
        from: 'target.states.layout?.refused.includes(log.group)',
        to: 'false'
      }
    ]
  },
  {
    id: 'M1708',
    description: 'a snapshot deletes a log because of an outdated release',
    detectedBy: 'test/simulation/logs/repairs.slow.test.ts',
    edits: [
      {
        file: 'src/core/local-replicas/local-replicas.ts',
        from: 'if (this.#isMerged(log) || this.#confirmedRemovals.has(log)) this.#remove(log)',
        to: 'this.#remove(log)'
      }
    ]
  },
  {
    id: 'M1709',
    description: 'a restart takes a damaged new log for a merged one',
    detectedBy: 'test/simulation/logs/repairs.slow.test.ts',
    edits: [
      {
        file: 'src/core/local-replicas/log-handover.ts',
        from: "(role === 'guest' && guests.has(group))",
        to: "role === 'guest'"
      }
    ]
  },
  {
    id: 'M2600',
    description: 'a damaged replica gives no rows to its peers',
    edits: [
      {
        file: 'src/core/integrity/repair/row-exchange.ts',
        from: '    const peer = localPeer(cache.flushedRows(group))',
        to:
          '    if (this.#deps.nodeReplicas.getLog(log)?.damage) return\n' +
          '    const peer = localPeer(cache.flushedRows(group))'
      }
    ]
  },
  {
    id: 'M4307',
    description: 'a gap is taken to hold no vote',
    detectedBy: 'test/unit/core/storage/log/log-damage.slow.test.ts',
    edits: [
      {
        file: 'src/core/storage/log/log-gaps.ts',
        from: '      this.#unknownTerms.add(group)\n',
        to: ''
      }
    ]
  },
  {
    id: 'M4308',
    description: 'entries that a gap may have replaced are kept',
    detectedBy: 'test/unit/core/storage/log/log-damage.slow.test.ts',
    edits: [
      {
        file: 'src/core/storage/log/log-gaps.ts',
        from: '!== term) index.forgetEntries()',
        to: '=== -term) index.forgetEntries()'
      }
    ]
  },
  {
    id: 'M4309',
    description: 'a hole is filled from a log of another term',
    detectedBy: 'test/unit/core/storage/log/log-damage.slow.test.ts',
    edits: [
      { file: 'src/core/storage/log/holes.ts', from: 'anchor[1] === term', to: 'anchor[1] <= term' }
    ]
  },
  {
    id: 'M4310',
    description: 'entries after a hole are kept although they contradict the state',
    detectedBy: 'test/unit/core/storage/log/log-damage.slow.test.ts',
    edits: [
      {
        file: 'src/core/storage/log/holes.ts',
        from: 'nextTerm === state.term || follows',
        to: 'nextTerm > 0 || follows'
      }
    ]
  },
  {
    id: 'M4311',
    description: 'a restart forgets what the log had lost',
    detectedBy: 'test/simulation/storage/log-repair.slow.test.ts',
    edits: [
      {
        file: 'src/core/integrity/lost-records/losses.ts',
        from: '    if (this.#losses.size > 0) this.#save()\n',
        to: ''
      }
    ]
  },
  {
    id: 'M4313',
    description: 'the damaged end of a log is dropped like a torn write',
    detectedBy: 'test/unit/core/storage/log/log-damage.slow.test.ts',
    edits: [
      {
        file: 'src/core/storage/log/log-recovery.ts',
        from: "bad <= this.#syncedSequence || this.#after === 'gap'",
        to: "this.#after === 'gap'"
      }
    ]
  },
  {
    id: 'M4314',
    description: 'the sequences in the damaged end of a log are used again',
    detectedBy: 'test/unit/core/storage/log/log-damage.slow.test.ts',
    edits: [
      {
        file: 'src/core/storage/log/log-recovery.ts',
        from: 'const end = { sequence, crc',
        to: 'const end = { sequence: this.#sequence, crc'
      }
    ]
  },
  {
    id: 'M8810',
    description: 'a page of keys lacks the changes of the flushes that end during its read',
    detectedBy: 'test/unit/core/storage/cache/key-directory.test.ts',
    edits: [
      {
        file: 'src/core/storage/cache/key-directory.ts',
        from: 'for (const order of orders) covered',
        to: 'for (const order of orders.slice(0, 1)) covered'
      }
    ]
  },
  {
    id: 'M8811',
    description: 'a page of keys is used although the state was replaced during its read',
    detectedBy: 'test/unit/core/storage/cache/key-directory.test.ts',
    edits: [
      {
        file: 'src/core/storage/cache/key-directory.ts',
        from: 'if (orders.at(-1) !== this.unflushed) return',
        to: ''
      }
    ]
  },
  {
    id: 'M8812',
    description: "the node's directory of keys outlives a snapshot",
    detectedBy: 'test/unit/core/storage/index/key-index.slow.test.ts',
    edits: [
      {
        file: 'src/core/storage/cache/group-cache.ts',
        from: 'this.#nodeKeys.clear()',
        to: ''
      }
    ]
  },
  {
    id: 'M8813',
    description: 'a get reads the tables although its key is in a memtable',
    detectedBy: 'test/unit/core/storage/leveldb/verification/table-gets.slow.test.ts',
    edits: [
      {
        file: 'src/core/storage/leveldb/verification/verified-store.ts',
        from: 'lastLog >= this.#compactions.manifest.logNumber',
        to: 'lastLog === Infinity'
      }
    ]
  },
  {
    id: 'M8814',
    description: 'a get prefers an older table of level 0',
    detectedBy: 'test/unit/core/storage/leveldb/verification/table-gets.slow.test.ts',
    edits: [
      {
        file: 'src/core/storage/leveldb/verification/read-verifier.ts',
        from: '|| -number',
        to: '|| number - 1e9'
      }
    ]
  },
  {
    id: 'M8815',
    description: 'the batch that begins a memtable counts as part of the one before',
    detectedBy: 'test/unit/core/storage/leveldb/verification/table-gets.slow.test.ts',
    edits: [
      {
        file: 'src/core/storage/leveldb/database/memtable-keys.ts',
        from: 'filter.fill(0) }\n    this.#add(batch)',
        to: 'filter.fill(0) }'
      }
    ]
  },
  {
    id: 'M8700',
    description: 'a page of an iterator is used without a check of its blocks',
    detectedBy: 'test/unit/core/storage/leveldb/verification/read-verifier.long.test.ts',
    edits: [
      {
        file: 'src/core/storage/leveldb/database/pages.ts',
        from: 'checks?.verifyRead(stretches.length > 0 ? stretches : [[gte, lt]], reverse)',
        to: ''
      }
    ]
  },
  {
    id: 'M8701',
    description: 'a get relies on a damaged filter or index',
    detectedBy: 'test/unit/core/storage/leveldb/verification/gets.slow.test.ts',
    edits: [
      {
        file: 'src/core/storage/leveldb/verification/read-verifier.ts',
        from: 'if (isFound && blockCount === 1) return',
        to: 'if (isFound || blockCount > 0) return'
      }
    ]
  },
  {
    id: 'M8702',
    description: 'a prefetched row is used without a check of its blocks',
    detectedBy: 'test/unit/core/storage/leveldb/verification/gets.slow.test.ts',
    edits: [
      {
        file: 'src/core/storage/leveldb/database/database.ts',
        from: 'this.#checks?.verifyRead([[key, key]])',
        to: ''
      }
    ]
  },
  {
    id: 'M8711',
    description: 'a page ends early at a damaged key of a table outside its range',
    detectedBy: 'test/unit/core/storage/leveldb/verification/read-verifier.long.test.ts',
    edits: [
      {
        file: 'src/core/storage/leveldb/verification/read-verifier.ts',
        from: 'of neighbours)',
        to: 'of neighbours.slice(0, 0))'
      }
    ]
  },
  {
    id: 'M8712',
    description: 'a node on copied files votes before all members have accepted it',
    detectedBy: 'test/simulation/storage/old-copy.slow.test.ts',
    edits: [
      {
        file: 'src/core/server/peers/messages.ts',
        from: 'if (copyCheck.isPending && QUORUM_FRAMES.has(frame.kind)) return',
        to: 'void copyCheck'
      }
    ]
  },
  {
    id: 'M8713',
    description: 'an only replica on copied files leads before all members have accepted it',
    detectedBy: 'test/simulation/storage/old-copy.slow.test.ts',
    edits: [
      {
        file: 'src/core/raft/core.ts',
        from: ' || core.options.mayBeOutdated?.()',
        to: ''
      }
    ]
  },
  {
    id: 'M8703',
    description: 'a value file is deleted although a rollback of the store can need it',
    detectedBy: 'test/unit/core/storage/values/rollback.test.ts',
    edits: [
      {
        file: 'src/core/storage/values/collector.ts',
        from: 'if (!isFull && !this.#settled.has(file)) continue',
        to: ''
      }
    ]
  }
]
