import type { Mutant } from './mutant.ts'

export const SERVER_MUTANTS: readonly Mutant[] = [
  {
    id: 'M31',
    description: 'a node accepts a cluster map older than its current map',
    edits: [
      {
        file: 'src/core/mesh/membership/map-manager.ts',
        from: 'if (received.map.epoch <= (known?.epoch ?? 0)) return',
        to: 'if (received.map.epoch === known?.epoch) return'
      }
    ]
  },
  {
    id: 'M7830',
    description: 'a node blocks while it saves a cluster map',
    detectedBy: 'test/simulation/health/slow-disks.slow.test.ts',
    edits: [
      {
        file: 'src/core/mesh/identity/identity.ts',
        from: 'disk.replace(name, addChecksum(encodeClusterMap(map)), done)',
        to: 'disk.replace(name, addChecksum(encodeClusterMap(map)))\n  done?.(undefined)'
      }
    ]
  },
  {
    id: 'M166',
    detectedBy: 'test/unit/core/mesh/time/cluster-clock.test.ts',
    description: 'the cluster time follows a step of the wall clock',
    edits: [
      {
        file: 'src/core/mesh/time/cluster-clock.ts',
        from: 'if (Math.abs(step) > CLOCK_STEP_MS) this.#stepMs += step',
        to: 'this.#offset += step'
      }
    ]
  },
  {
    id: 'M752',
    detectedBy: 'test/unit/core/mesh/time/cluster-clock.test.ts',
    description: 'a node keeps a clock that is up to 5 s ahead of the others',
    edits: [
      {
        file: 'src/core/mesh/time/cluster-clock.ts',
        from: 'Math.max(this.#offset, earliest), latest)',
        to: 'Math.max(this.#offset, earliest), latest + SKEW_MS_MAX)'
      }
    ]
  },
  {
    id: 'M753',
    detectedBy: 'test/simulation/time.long.test.ts',
    description: 'a leader serves before its node has learned the cluster time',
    edits: [
      {
        file: 'src/core/replication/log/log-replica.ts',
        from: '!this.#deps.trusted.isWaiting && ',
        to: ''
      }
    ]
  },
  {
    id: 'M983',
    detectedBy: 'test/simulation/storage/old-copy.slow.test.ts',
    description: 'a node ignores the earlier boots of a peer',
    edits: [
      {
        file: 'src/core/mesh/identity/rollback-detection.ts',
        from: 'const history = [...(peer.boots ?? []), peer]',
        to: 'const history = [peer]'
      }
    ]
  },
  {
    id: 'M1350',
    detectedBy: 'test/simulation/storage/old-copy.slow.test.ts',
    description: 'a node counts a peer before the other members have checked its boot',
    edits: [
      {
        file: 'src/core/server/peers/messages.ts',
        from: 'bootChecks.isPending(peer) &&',
        to: 'false &&'
      }
    ]
  },
  {
    id: 'M1470',
    detectedBy: 'test/simulation/cluster/initial-links.slow.test.ts',
    description: 'a member of a new cluster is not asked about a node to which it has no link',
    edits: [
      {
        file: 'src/core/mesh/membership/initial-links.ts',
        from: 'return reports(a, b) && reports(b, a)',
        to: 'return true'
      }
    ]
  },
  {
    id: 'M1351',
    detectedBy: 'test/simulation/storage/old-copy.slow.test.ts',
    description: 'a node does not check the hello that a relay passes on',
    edits: [
      {
        file: 'src/core/mesh/membership/membership.ts',
        from: 'const reason = this.#nodeRefusalReason(hello, undefined)',
        to: 'const reason = undefined'
      }
    ]
  },
  {
    id: 'M2101',
    detectedBy: 'test/unit/base/platform/input-budget.test.ts',
    description: 'a waiting request never gets the overdraft',
    edits: [
      {
        file: 'src/base/platform/input-budget.ts',
        from: ' || this.#tryOverdraw(claim, bytes)) callbacks',
        to: ') callbacks'
      }
    ]
  },
  {
    id: 'M2102',
    detectedBy: 'test/unit/base/platform/input-budget.test.ts',
    description: 'a request of any size fits in the input budget',
    edits: [
      {
        file: 'src/base/platform/input-budget.ts',
        from: 'bytes <= Math.max(claim.bytes, freeBytes)',
        to: 'true'
      }
    ]
  },
  {
    id: 'M2103',
    detectedBy: 'test/unit/base/platform/input-budget.test.ts',
    description: 'a small stalled sender is aborted for holding the overdraft',
    edits: [
      {
        file: 'src/base/platform/input-budget.ts',
        from: '&& this.#tryEndOverdraft(claim)',
        to: '&& !this.isOverdraft(claim)'
      }
    ]
  },
  {
    id: 'M2104',
    detectedBy: 'test/simulation/redis/large-writes.slow.test.ts',
    description: 'large writes may fill the limit of unflushed changes',
    edits: [
      {
        file: 'src/core/server/requests/admission-control.ts',
        from: 'this.#fits?.(request, this.#runningBytes) ?? true',
        to: 'true'
      }
    ]
  },
  {
    id: 'M2105',
    detectedBy: 'test/simulation/redis/large-writes.slow.test.ts',
    description: 'a large Redis write spends its timeout on an overloaded leader',
    edits: [
      {
        file: 'src/client/routing/dispatch.ts',
        from: 'call.keepsWaiting?.(isLeaderBusy)',
        to: 'false'
      }
    ]
  },
  {
    id: 'M2106',
    detectedBy: 'test/simulation/redis/large-writes.slow.test.ts',
    description: 'a large Redis write keeps waiting after its client has gone',
    edits: [
      {
        file: 'src/interfaces/redis/executor/partition-client.ts',
        from: '(run) => run.isAbandoned',
        to: '() => false'
      }
    ]
  },
  {
    id: 'M984',
    detectedBy: 'test/simulation/storage/old-copy.slow.test.ts',
    description: 'the log of an idle node does not grow',
    edits: [
      {
        file: 'src/core/mesh/identity/rollback-detection.ts',
        from: '    node.log.touch()\n',
        to: ''
      }
    ]
  },
  {
    id: 'M7976',
    detectedBy: 'test/simulation/storage/restored-images.slow.test.ts',
    description: 'restored images keep the id of their cluster',
    edits: [
      {
        file: 'src/core/mesh/identity/restored-image.ts',
        from: '  changeClusterId(disk, identity, clusterId)\n',
        to: ''
      }
    ]
  },
  {
    id: 'M7977',
    detectedBy: 'test/simulation/storage/restored-images.slow.test.ts',
    description: 'a restored image remembers the later starts of its peers',
    edits: [
      {
        file: 'src/core/mesh/identity/restored-image.ts',
        from: '[BOOTS_FILE, REFUSED_FILE]',
        to: '[REFUSED_FILE]'
      }
    ]
  },
  {
    id: 'M7843',
    detectedBy: 'test/simulation/storage/restored-images.slow.test.ts',
    description: 'older images elect a leader before the latest has started',
    edits: [
      { file: 'src/core/raft/election.ts', from: 'core.options.needsAllVotes?.()', to: 'false' }
    ]
  },
  {
    id: 'M7844',
    detectedBy: 'test/simulation/storage/restored-images.slow.test.ts',
    description: 'a restored node needs all votes again after each restart',
    edits: [
      {
        file: 'src/core/mesh/identity/restored-image.ts',
        from: 'disk.remove(RESTORED_FILE)',
        to: 'return'
      }
    ]
  },
  {
    id: 'M7845',
    detectedBy: 'test/simulation/storage/restored-images.slow.test.ts',
    description: 'an older image stops waiting as soon as it knows a leader',
    edits: [
      {
        file: 'src/core/server/health/startup.ts',
        from: ' && raft.term(raft.persisted) === raft.currentTerm',
        to: ''
      }
    ]
  },
  {
    id: 'M7978',
    detectedBy: 'test/simulation/storage/restored-images.slow.test.ts',
    description: 'new maps of restored images have the old cluster id',
    edits: [
      {
        file: 'src/core/server/peers/map-exchange.ts',
        from: 'this.#node.membership.withOwnId(map)',
        to: 'map'
      }
    ]
  },
  {
    id: 'M7979',
    detectedBy: 'test/simulation/storage/restored-images.slow.test.ts',
    description: 'admins read the old cluster id of restored images',
    edits: [
      {
        file: 'src/core/server/requests/map-queries.ts',
        from: 'node.membership.withOwnId(map)',
        to: 'map'
      }
    ]
  },
  {
    id: 'M7980',
    detectedBy: 'test/simulation/storage/restored-images.slow.test.ts',
    description: 'an older build opens a directory with a new cluster id',
    edits: [
      {
        file: 'src/core/mesh/identity/identity.ts',
        from: 'Math.max(7, currentFormat(disk))',
        to: 'currentFormat(disk)'
      }
    ]
  }
]
