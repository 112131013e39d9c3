import type { Mutant } from './mutant.ts'

const detectedBy = 'test/simulation/access/users.slow.test.ts'

export const ACCESS_MUTANTS: readonly Mutant[] = [
  {
    id: 'M480',
    detectedBy,
    description: 'users share one space of session ids',
    edits: [
      {
        file: 'src/core/server/access/client-guard.ts',
        from: 'copy.set(this.#session.scoped, offset)',
        to: ''
      }
    ]
  },
  {
    id: 'M481',
    detectedBy,
    description: 'a long poll outlives its permission',
    edits: [{ file: 'src/core/auth/caller.ts', from: 'rechecks.set(recheck, recheck)', to: '' }]
  },
  {
    id: 'M482',
    detectedBy,
    description: 'a client sends its token to a node that has not proved its cluster',
    edits: [
      {
        file: 'src/client/auth/token-transport.ts',
        from: 'if (!identity || !this.#verify(identity, membershipOf(peer), signature)) continue',
        to: ''
      }
    ]
  },
  {
    id: 'M483',
    detectedBy,
    description: 'clients receive the policy with the cluster map',
    edits: [
      {
        file: 'src/core/server/access/client-links.ts',
        from: '...view.map, policy: undefined',
        to: '...view.map'
      }
    ]
  },
  {
    id: 'M484',
    detectedBy: 'test/unit/core/auth/permissions.slow.test.ts',
    description: 'only the start of a range is checked',
    edits: [
      {
        file: 'src/core/auth/permissions.ts',
        from: 'span !== undefined && endsWithin(end, span)',
        to: 'span !== undefined'
      }
    ]
  },
  {
    id: 'M2820',
    detectedBy: 'test/processes/node/visitors.slow.test.ts',
    description: 'a visitor token needs no valid signature',
    edits: [
      {
        file: 'src/core/auth/visitors.ts',
        from: 'if (isValid) this.#verified',
        to: 'this.#verified'
      }
    ]
  },
  {
    id: 'M2821',
    detectedBy: 'test/processes/node/visitors.slow.test.ts',
    description: 'a visitor may do more than its issuer',
    edits: [
      {
        file: 'src/core/auth/visitors.ts',
        from: 'covered(claimed, issuer)',
        to: 'covered(claimed, claimed)'
      }
    ]
  },
  {
    id: 'M2822',
    detectedBy: 'test/processes/node/visitors.slow.test.ts',
    description: 'a visitor locks keys that it only reads',
    edits: [
      { file: 'src/core/auth/rules.ts', from: 'shared.length + spans.length > 0', to: 'false' }
    ]
  },
  {
    id: 'M2823',
    detectedBy: 'test/processes/node/token-refresh.long.test.ts',
    description: 'a visitor token outlives its expiry on an open link',
    edits: [{ file: 'src/core/auth/visitors.ts', from: 'now < this.#lastExpiry', to: 'false' }]
  },
  {
    id: 'M2824',
    detectedBy: 'test/processes/node/token-refresh.long.test.ts',
    description: 'a write is retried as another caller',
    edits: [
      {
        file: 'src/client/auth/token-refresh.ts',
        from: 'callerOf(token) !== callerOf(previous)',
        to: 'false'
      }
    ]
  },
  {
    id: 'M2825',
    detectedBy: 'test/processes/node/rates.slow.test.ts',
    description: 'a rate delays the release of a lock',
    edits: [{ file: 'src/core/auth/rate-limits.ts', from: "'release',", to: '' }]
  },
  {
    id: 'M2826',
    detectedBy: 'test/simulation/access/joining.slow.test.ts',
    description: 'a node joins without admission',
    edits: [
      {
        file: 'src/core/mesh/membership/membership.ts',
        from: 'this.#admitted.includes(nodeId)',
        to: 'true'
      }
    ]
  },
  {
    id: 'M2827',
    detectedBy: 'test/simulation/access/joining.slow.test.ts',
    description: 'a refused node forms its own cluster',
    edits: [
      {
        file: 'src/core/mesh/membership/formation.ts',
        from: 'this.#needsAdmission = true',
        to: ''
      }
    ]
  },
  {
    id: 'M2828',
    detectedBy: 'test/simulation/client/single-link.slow.test.ts',
    description: 'each replaced link delays the next one more',
    edits: [
      {
        file: 'src/client/routing/links/connections.ts',
        from: 'this.#hasSingleLink && history?.flaps === 0',
        to: 'false'
      }
    ]
  },
  {
    id: 'M2829',
    detectedBy: 'test/processes/node/rates.slow.test.ts',
    description: 'HTTP requests without keys are not counted',
    edits: [
      {
        file: 'src/interfaces/http/access/http-access.ts',
        from: 'refusal === undefined && isKeyless',
        to: 'false'
      }
    ]
  },
  {
    id: 'M4001',
    detectedBy: 'test/processes/node/visitors.slow.test.ts',
    description: "a visitor may release another's lock",
    edits: [
      {
        file: 'src/core/server/requests/lock-owners.ts',
        from: 'entry.principal === principal',
        to: 'true'
      }
    ]
  },
  {
    id: 'M4002',
    detectedBy: 'test/processes/node/visitors.slow.test.ts',
    description: 'a visitor may name a grant that does not exist yet',
    edits: [
      { file: 'src/core/server/requests/lock-owners.ts', from: 'id.number <= counter', to: 'true' }
    ]
  },
  {
    id: 'M7060',
    detectedBy: 'test/processes/node/rates.slow.test.ts',
    description: 'reads of the history cost nothing',
    edits: [
      {
        file: 'src/core/replication/watches/watch-reply.ts',
        from: 'this.#rate?.charge(bytesRead)',
        to: ''
      }
    ]
  },
  {
    id: 'M7061',
    detectedBy: 'test/simulation/access/rates.slow.test.ts',
    description: 'each partition of a scan costs a request',
    edits: [
      { file: 'src/core/auth/caller.ts', from: 'pages / this.#context.partitions()', to: 'pages' }
    ]
  },
  {
    id: 'M7062',
    detectedBy: 'test/processes/node/visitors.slow.test.ts',
    description: 'a visitor token is valid before its nbf',
    edits: [{ file: 'src/core/auth/visitors.ts', from: 'now < nbf * 1_000', to: 'false' }]
  },
  {
    id: 'M7063',
    detectedBy: 'test/unit/layers/cbor/codec.slow.test.ts',
    description: 'the cbor codec drops the class of a value',
    edits: [
      { file: 'src/layers/cbor/encode.ts', from: 'object.constructor?.name === name', to: 'true' }
    ]
  },
  {
    id: 'M4612',
    detectedBy: 'test/unit/core/replication/locks/lock-waits.test.ts',
    description: "a visitor's lock lasts for its TTL after its token has expired",
    edits: [
      {
        file: 'src/core/replication/locks/lock-waits.ts',
        from: 'entry.endsAt === undefined || entry.token === 0',
        to: 'entry.endsAt === undefined || entry.token >= 0'
      }
    ]
  },
  {
    id: 'M7092',
    description: 'a resumed HTTP watch reads the history beyond its rate',
    detectedBy: 'test/processes/node/rates.slow.test.ts',
    edits: [{ file: 'src/interfaces/backend/guarded-backend.ts', from: ' || spec.from', to: '' }]
  },
  {
    id: 'M7972',
    detectedBy: 'test/processes/files/removed-record.slow.test.ts',
    description: 'the record of a removed access key works again',
    edits: [
      {
        file: 'src/interfaces/s3/authenticator.ts',
        from: 'backend.access?.policy.removedKeys',
        to: '[]'
      }
    ]
  },
  {
    id: 'M7973',
    detectedBy: 'test/simulation/standby/removed-keys.slow.test.ts',
    description: 'a removal replaces the earlier ones',
    edits: [
      { file: 'src/base/protocol/access/policy.ts', from: 'policy.removedKeys ?? []', to: '[]' }
    ]
  },
  {
    id: 'M7974',
    detectedBy: 'test/simulation/standby/removed-keys.slow.test.ts',
    description: 'a standby of version 6 is sent the removed access keys',
    edits: [
      {
        file: 'src/layers/standby/users.ts',
        from: 'policyFor(target.clusterVersion, theirs)',
        to: 'theirs'
      }
    ]
  },
  {
    id: 'M7975',
    detectedBy: 'test/simulation/standby/removed-keys.slow.test.ts',
    description: 'a cluster of version 6 records removed access keys',
    edits: [
      {
        file: 'src/base/protocol/access/policy-change.ts',
        from: 'FORMAT_SINCE[formatOfTag(tag)]',
        to: 'Math.min(4, FORMAT_SINCE[formatOfTag(tag)])'
      }
    ]
  }
]
