import type { Edit, Mutant } from './mutant.ts'

const CALLBACKS = 'test/simulation/testing/generated-callbacks.test.ts'
const COUNTERS = 'test/simulation/client/counters.slow.test.ts'
const MIRROR = 'test/simulation/client/mirror.test.ts'
const HOLD = 'test/simulation/recipes/hold.slow.test.ts'
const STACKS = 'test/simulation/client/stacks.slow.test.ts'
const SUBSCRIPTIONS = 'test/simulation/client/subscriptions.slow.test.ts'
const POLLS = 'test/unit/client/routing/repeated-polls.test.ts'
const PAGES = 'test/simulation/tables/pages.slow.test.ts'
const LOGINS = 'test/processes/node/logins.long.test.ts'
const LOAD = 'src/client/operations/watches/watch-load.ts'

const mutant = (id: string, description: string, detectedBy: string, edit: Edit): Mutant => ({
  id,
  description,
  detectedBy,
  edits: [edit]
})

/** Counters with bounds, watches that begin with the current keys, mirrors and errors. */
export const CLIENT_MUTANTS: readonly Mutant[] = [
  mutant('M1850', 'an increment ignores its maximum', COUNTERS, {
    file: 'src/base/protocol/key-operation.ts',
    from: 'sum >= min && sum <= max',
    to: 'sum >= min'
  }),
  mutant('M1851', 'every increment restarts the TTL of its counter', COUNTERS, {
    file: 'src/core/state/keys/keys.ts',
    from: 'current === undefined ? expiry(operation.ttlMs, time) : current.expiresAt',
    to: 'expiry(operation.ttlMs, time) ?? current?.expiresAt'
  }),
  mutant('M1852', 'a transaction adds up increments that have bounds', COUNTERS, {
    file: 'src/client/transactions/pending-writes.ts',
    from: ' || hasBounds(last) || hasBounds(increment)',
    to: ''
  }),
  mutant('M1853', 'a bound rejects a callback whose reads are outdated', COUNTERS, {
    file: 'src/client/transactions/transaction-callback.ts',
    from: "(await this.#areReadsCurrent(input)) ? why : 'moved'",
    to: 'why'
  }),
  mutant('M9900', "a callback's error counts although its reads are outdated", CALLBACKS, {
    file: 'src/client/transactions/transaction-callback.ts',
    from: 'if (commit.committed) return outcome',
    to: 'if (commit.committed || this.#thrown) return outcome'
  }),
  mutant('M9901', 'a commit does not wait for the reads in flight', CALLBACKS, {
    file: 'src/client/transactions/callback-work.ts',
    from: 'this.#running.wait(() => {',
    to: 'new WaitGroup().wait(() => {'
  }),
  mutant('M1854', 'a bound rejects a branch whose conditions are outdated', COUNTERS, {
    file: 'src/client/operations/transactions/transaction.ts',
    from: "isSame ? aborted : 'moved'",
    to: 'aborted'
  }),
  mutant('M1856', 'a watch repeats changes that its scan has shown', MIRROR, {
    file: LOAD,
    from: 'return revision > (this.#ahead.get(nameOfKey(key)) ?? 0)',
    to: 'return true'
  }),
  mutant('M1857', 'a watch drops changes while a page is in flight', MIRROR, {
    file: 'src/client/operations/watches/initial-watcher.ts',
    from: '    if (load.isScanning) return undefined\n',
    to: `    if (load.isScanning) while (watcher.take() !== undefined);
    if (load.isScanning) return undefined
`
  }),
  mutant('M1858', 'a watch is synced before it has caught up with its scan', MIRROR, {
    file: LOAD,
    from: '(positions.get(group) ?? 0) >= end',
    to: 'true'
  }),
  mutant('M1859', 'a mirror keeps the keys that were deleted while it was cut off', MIRROR, {
    file: 'src/client/watches/mirror.ts',
    from: 'this.#loading = { byName: new Map(), bytes: 0 }',
    to: 'this.#loading = { byName: new Map(this.#current.byName), bytes: 0 }'
  }),
  mutant('M1860', 'a mirror reports a part of a transaction', MIRROR, {
    file: 'src/client/watches/mirror.ts',
    from: 'iterator.add(name, before, after)',
    to: 'iterator.add(name, before, after), iterator.deliver()'
  }),
  mutant('M1861', 'a forbidden watch starts', 'test/simulation/access/users.slow.test.ts', {
    file: 'src/client/operations/watches/watcher.ts',
    from: 'this.#spec.checksPermission ? 1 : 0',
    to: '0'
  }),
  mutant('M2800', 'hold ends on an unknown error after the loss of its lock', HOLD, {
    file: 'src/client/locks/hold.ts',
    from: 'isLost && !BUG_NAMES',
    to: 'false && !BUG_NAMES'
  }),
  mutant('M2801', 'a stopped hold hides an error of its callback', HOLD, {
    file: 'src/client/locks/hold.ts',
    from: 'isLost && !BUG_NAMES',
    to: '!BUG_NAMES'
  }),
  mutant('M2802', 'an error is created before its promise leads to the caller', STACKS, {
    file: 'src/client/calls/callers.ts',
    from: 'await Promise.resolve().then()',
    to: 'await Promise.resolve()'
  }),
  mutant('M7020', 'a subscription is live as soon as its client has a link', SUBSCRIPTIONS, {
    file: 'src/client/watches/shared-subscription.ts',
    from: 'origin.staleness <=',
    to: '0 <='
  }),
  mutant('M7021', 'an idle client does not check its links', SUBSCRIPTIONS, {
    file: 'src/client/watches/connection-monitor.ts',
    from: 'links.router?.keepAlive()',
    to: ''
  }),
  mutant('M7022', 'an unused subscription keeps its watch', SUBSCRIPTIONS, {
    file: 'src/client/watches/shared-subscription.ts',
    from: 'this.#attempt?.abort()',
    to: ''
  }),
  mutant('M7023', 'a refused subscription ignores a new token', LOGINS, {
    file: 'src/client/auth/token-refresh.ts',
    from: 'this.#logins++',
    to: ''
  }),
  mutant('M7080', 'a poll is held anew after a lost link', POLLS, {
    file: 'src/client/routing/reply-handler.ts',
    from: 'call.operation.repeatedQuery?.() ?? call.body',
    to: 'call.body'
  }),
  mutant('M7081', 'any null from a token function logs out', PAGES, {
    file: 'src/client/auth/token-refresh.ts',
    from: 'if (this.#isRequested)',
    to: 'if (true)'
  }),
  mutant('M7082', "a subscription keeps the last visitor's data", PAGES, {
    file: 'src/client/watches/shared-subscription.ts',
    from: 'tokens?.callerChanges !== this.#callerChanges',
    to: 'false'
  }),
  mutant('M7083', 'a page keeps the grant of a missing table', PAGES, {
    file: 'src/layers/tables/table-opener.ts',
    from: 'await this.#feeds.renewGrant()',
    to: 'await null'
  }),
  mutant('M7084', "a token's keys exceed its issuer's permissions", PAGES, {
    file: 'src/core/auth/visitors.ts',
    from: "issuer.allows({ permission: 'read', key })",
    to: 'true'
  }),
  mutant('M7085', 'an empty live query misses a drop', PAGES, {
    file: 'src/layers/tables/live-result.ts',
    from: 'this.#result.length === 0',
    to: 'false'
  })
]
