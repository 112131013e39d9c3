import type { ClientCommand } from '../command-spec.ts'
import { anyText, flag, setting } from '../settings.ts'

export const ANY_PREFIX = anyText(
  'prefix',
  'P',
  'select keys that begin with P, which may be empty'
)
export const BASE64URL_OUTPUT = flag('base64url', 'read and print keys as unpadded base64url')
const SINCE = setting('since', 'WHEN', 'begin at this moment: 10m, or a time with its zone')
const INITIAL = flag(
  'initial',
  'first print reset, the current keys and synced; again if changes were missed'
)

export const WATCH_COMMANDS: readonly ClientCommand[] = [
  {
    name: 'watch',
    args: [['[KEY]', 'the key to watch, unless --prefix is given']],
    summary: 'print changes of a key or prefix as they happen',
    description: `Prints one line per change until Ctrl-C: put, delete or expired, then the key
and any new value, separated by tabs. Exits with 1 if --from or --since is too
old. --since and --previous need history.`,
    flags: [
      ANY_PREFIX,
      setting(
        'from',
        'CURSOR',
        'resume after the event with this cursor (--json prints the cursors)'
      ),
      SINCE,
      flag('previous', 'also print times and previous values; implied by --since'),
      INITIAL,
      BASE64URL_OUTPUT
    ],
    examples: [
      'keymesh watch user:1',
      'keymesh watch user:1 --since 1h      # when it changed, and from what',
      "keymesh watch --prefix ''            # all keys",
      'keymesh watch --prefix user: --json  # with revisions and cursors'
    ],
    run: async (invocation) => (await import('./watch.ts')).watch(invocation)
  },
  {
    name: 'changes',
    args: [['[KEY]', 'the key to follow, unless --prefix is given']],
    summary: 'print whole transactions in commit order',
    description: `Prints changes until Ctrl-C, as "keymesh watch --previous" does, but in commit
order across partitions. A cursor follows each batch of whole transactions.
With --until, it exits at that moment. Needs history. Exits with 1 if --from or
--since is too old.`,
    flags: [
      ANY_PREFIX,
      setting('from', 'CURSOR', 'resume after the batch with this cursor'),
      SINCE,
      setting('until', 'WHEN', 'end at this moment: now, 5m, a time with its zone, or a cursor'),
      INITIAL,
      BASE64URL_OUTPUT
    ],
    examples: [
      'keymesh changes --prefix order/ --since 10m',
      'keymesh changes --prefix order/ --since 10m --until 5m',
      "keymesh changes --prefix '' --json  # all keys, one line per batch"
    ],
    run: async (invocation) => (await import('./watch.ts')).changes(invocation)
  }
]
