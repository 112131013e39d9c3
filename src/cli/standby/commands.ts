import { YES } from '../client-settings.ts'
import type { CliCommand } from '../command-spec.ts'
import { count, flag, list, path } from '../settings.ts'

const SOURCE = [
  list('from', 'ADDRESS', 'node of the source, as HOST:PORT, multiaddr or URL'),
  path(
    'fromTokenFile',
    'FILE',
    "file with the token of an admin of the source (default: the standby's)"
  ),
  path(
    'fromClusterKeyFile',
    'FILE',
    "file with the pre-shared key of the source (default: the standby's)"
  )
]

export const STANDBY_COMMANDS: readonly CliCommand[] = [
  {
    name: 'standby follow',
    copiesData: true,
    summary: 'keep this cluster a copy of another',
    description:
      'Makes the empty cluster of --seed a read-only copy of the source, and follows its changes ' +
      'until Ctrl-C or a promotion. The source needs history. A cluster that the source has ' +
      'replaced can follow too: the command asks, and first saves its unsent changes.',
    flags: [
      ...SOURCE,
      flag('afterRehearsal', 'overwrite a promoted standby, whose source has stayed in use'),
      count('promotion', 'N', 'the promotion to revert, if the command refuses --yes without it'),
      path('unsent', 'FILE', 'where to save the overwritten changes (default unsent-TIME.jsonl)'),
      YES
    ],
    examples: ['keymesh standby follow --seed west-1:7101 --from east-1:7101'],
    run: async (invocation) => (await import('./follow.ts')).followCommand(invocation)
  },
  {
    name: 'standby verify',
    copiesData: true,
    summary: 'compare a standby with its source',
    description:
      'Compares all data at the moment that the standby shows, and the present users. ' +
      'Exits with 1 if anything differs.',
    flags: SOURCE,
    examples: ['keymesh standby verify --seed west-1:7101 --from east-1:7101'],
    run: async (invocation) => (await import('./verify.ts')).verifyCommand(invocation)
  },
  {
    name: 'standby promote',
    copiesData: true,
    summary: 'open a standby whose source is lost',
    description:
      'Stops all copiers, and lets the standby accept writes. What it has not copied is lost. ' +
      'Nothing stops a source that still runs, so shut that down first.',
    flags: [
      flag('force', 'if the standby has no whole moment, open the data that it has'),
      flag('rehearsal', 'the source stays in use, so a script may revert this promotion'),
      YES
    ],
    examples: ['keymesh standby promote --seed west-1:7101'],
    run: async (invocation) => (await import('./roles.ts')).promoteCommand(invocation)
  },
  {
    name: 'standby switch',
    copiesData: true,
    summary: 'exchange the roles of a standby and its source',
    description:
      'Seals the source, copies its last changes, and promotes the standby. Nothing is lost. ' +
      'If it is interrupted, repeat it.',
    flags: [...SOURCE, YES],
    examples: ['keymesh standby switch --seed west-1:7101 --from east-1:7101'],
    run: async (invocation) => (await import('./roles.ts')).switchCommand(invocation)
  }
]
