import type { Mutant } from './mutant.ts'

export const SHARE_MUTANTS: readonly Mutant[] = [
  {
    id: 'M2840',
    detectedBy: 'test/unit/core/state/sessions/sessions.test.ts',
    description: 'an evicted session can run a command again',
    edits: [
      {
        file: 'src/core/state/sessions/sessions.ts',
        from: '<= index) this.#evictEarly(session)',
        to: '<= index) this.#drop(session)'
      }
    ]
  },
  {
    id: 'M2841',
    detectedBy: 'test/unit/core/state/sessions/sessions.test.ts',
    description: 'a session with an open transaction is evicted',
    edits: [
      {
        file: 'src/core/state/sessions/sessions.ts',
        from: 'session?.pins === 0 &&',
        to: 'session !== undefined &&'
      }
    ]
  },
  {
    id: 'M2842',
    detectedBy: 'test/unit/core/server/shares/session-eviction.slow.test.ts',
    description: 'visitors displace the session of their backend',
    edits: [
      {
        file: 'src/core/server/shares/session-eviction.ts',
        from: 'fill < SPARED_SHARE && isSpared(state, session)',
        to: 'false'
      }
    ]
  },
  {
    id: 'M2843',
    detectedBy: 'test/unit/core/server/requests/request-shares.slow.test.ts',
    description: 'a retry is refused for its share',
    edits: [
      {
        file: 'src/core/server/requests/request-shares.ts',
        from: 'lookupResult(replica.state, command) !== undefined',
        to: 'false'
      }
    ]
  },
  {
    id: 'M2844',
    detectedBy: 'test/unit/core/server/requests/request-shares.slow.test.ts',
    description: 'requests in flight do not count against a share',
    edits: [
      {
        file: 'src/core/server/requests/request-shares.ts',
        from: 'refusal(withPending(demand),',
        to: 'refusal(demand.usage,'
      }
    ]
  },
  {
    id: 'M2845',
    detectedBy: 'test/unit/core/server/requests/request-shares.slow.test.ts',
    description: 'a restart forgets whose locks fill the table',
    edits: [
      {
        file: 'src/core/state/locks/locks.ts',
        from: 'of this.entries()) this.#count(entry, 1)',
        to: 'of this.entries()) void entry'
      }
    ]
  },
  {
    id: 'M2846',
    detectedBy: 'test/unit/core/server/requests/request-shares.slow.test.ts',
    description: 'expired idempotency keys keep users out',
    edits: [
      {
        file: 'src/core/server/shares/partition-tables.ts',
        from: 'keys.hasExpired(time)',
        to: 'false'
      }
    ]
  },
  {
    id: 'M2847',
    detectedBy: 'test/processes/node/shares.long.test.ts',
    description: 'new connections evict WebSockets',
    edits: [
      {
        file: 'src/interfaces/http/sockets/upgrades.ts',
        from: 'connections.markUpgraded(socket)',
        to: ''
      }
    ]
  },
  {
    id: 'M2848',
    detectedBy: 'test/simulation/client/eviction.long.test.ts',
    description: 'a transaction after an eviction has an unknown outcome',
    edits: [
      {
        file: 'src/core/two-phase-commit/version-6/coordinator.ts',
        from: 'expiryOf(running, outcome) ?? ',
        to: ''
      }
    ]
  },
  {
    id: 'M2980',
    detectedBy: 'test/unit/core/server/shares/session-eviction.slow.test.ts',
    description: 'newcomers displace the oldest sessions',
    edits: [
      {
        file: 'src/core/server/shares/session-eviction.ts',
        from: 'fill < RETAINED_SHARE ||',
        to: 'false ||'
      }
    ]
  },
  {
    id: 'M2981',
    detectedBy: 'test/unit/core/server/shares/session-eviction.slow.test.ts',
    description: 'a session is evicted while its client may retry',
    edits: [
      {
        file: 'src/core/server/shares/session-eviction.ts',
        from: 'time > (retriesUntil.get(id) ?? 0)',
        to: 'true'
      }
    ]
  },
  {
    id: 'M2982',
    detectedBy: 'test/unit/core/server/shares/session-eviction.slow.test.ts',
    description: 'a new leader evicts sessions before their retries arrive',
    edits: [
      {
        file: 'src/core/server/shares/session-eviction.ts',
        from: 'now + CLOSED_MS_MIN',
        to: 'now'
      }
    ]
  },
  {
    id: 'M2983',
    detectedBy: 'test/unit/core/state/log/log-entry.test.ts',
    description: 'entries of an older version fill the large tables',
    edits: [
      {
        file: 'src/core/state/state-machine.ts',
        from: 'select(hasLargeTables)',
        to: 'select(true)'
      }
    ]
  },
  {
    id: 'M2984',
    detectedBy: 'test/unit/core/server/shares/shares.test.ts',
    description: 'the visitors of one issuer crowd out all others',
    edits: [
      {
        file: 'src/core/server/shares/shares.ts',
        from: ' && ofIssuer < ISSUER_FACTOR * room',
        to: ''
      }
    ]
  },
  {
    id: 'M2985',
    detectedBy: 'test/unit/core/server/shares/shares.test.ts',
    description: 'the locks of removed users keep others out',
    edits: [
      {
        file: 'src/core/server/shares/shares.ts',
        from: 'this.#ofRemovedUsers(holdings)',
        to: '0'
      }
    ]
  }
]
