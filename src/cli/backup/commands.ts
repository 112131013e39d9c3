import { InvalidOptions } from '../../node/options.ts'
import { JSON_OUTPUT, YES } from '../client-settings.ts'
import type { CliCommand } from '../command-spec.ts'
import { anyText, count, duration, flag, setting } from '../settings.ts'

const BASE64URL = flag('base64url', 'read prefixes as unpadded base64url, for binary keys')
const namesFor = (verb: string) => [
  setting('table', 'NAME', `${verb} only this table; P is then the prefix of its store`),
  setting('folder', 'PATH', `${verb} only the files in this folder and its subfolders`),
  setting('file', 'PATH', `${verb} only this file`)
]
const momentFor = (verb: string) =>
  setting(
    'at',
    'WHEN',
    `${verb} this moment of the history: 10m, a time with its zone, or a cursor`
  )
const FILES = ['FILE...', 'the backup or archive; - reads standard input'] as const

export const BACKUP_COMMANDS: readonly CliCommand[] = [
  {
    name: 'backup',
    copiesData: true,
    args: [
      [
        'FILE',
        'the file to write (- for standard output); with --every or --follow, where to write'
      ]
    ],
    summary: 'save all data as of one moment',
    description: `Saves the keys of all partitions as they were at one moment, while the cluster
keeps serving. An admin's backup of all keys includes the users and roles. The
file appears only when it is complete. Unless --timeout is given, each request
waits up to a minute for its partition.

With --follow, keeps an archive in a directory or at s3://BUCKET/FOLDER, from
which any moment can be restored. It needs the cluster's history, and takes the
usual AWS settings, such as AWS_PROFILE and AWS_ENDPOINT_URL.`,
    flags: [
      anyText('prefix', 'P', 'save only keys that begin with P'),
      ...namesFor('save'),
      momentFor('save'),
      setting('since', 'FILE', 'save only the changes since this backup, and keep its options'),
      flag(
        'withUsers',
        'save the users and roles even with a selection, and fail if that is impossible'
      ),
      duration('every', 'write a backup now, and again every TIME until Ctrl-C'),
      flag('follow', 'write a full backup, and then all changes every 5s until Ctrl-C'),
      duration('fullEvery', 'with --every or --follow (default 1d), a full backup only every TIME'),
      count('keep', 'N', 'keep N backups of --every, or N full ones of --follow (default: all)'),
      BASE64URL
    ],
    examples: [
      'keymesh backup monday.backup',
      'keymesh backup --since monday.backup tuesday.backup',
      'keymesh backup --folder photos photos.backup',
      'keymesh backup --every 1h --full-every 1d --keep 48 /var/backups/keymesh',
      'keymesh backup --follow --full-every 1d --keep 7 s3://backups/prod'
    ],
    run: async (invocation) => {
      const { args, values } = invocation
      if (values.get('follow') === true)
        return (await import('./archive/follow.ts')).follow(invocation)
      if ((await import('./archive/location.ts')).isUrl(args[0] ?? ''))
        throw new InvalidOptions(
          'only --follow writes to S3; otherwise give a path, or - for a pipe'
        )
      return values.has('every')
        ? (await import('./schedule.ts')).schedule(invocation)
        : (await import('./save.ts')).backup(invocation)
    }
  },
  {
    kind: 'local',
    name: 'backup verify',
    args: [FILES],
    summary: 'check a backup without a cluster',
    description: `Checks every block and record of each FILE, and of the backups that it builds
on. Exits with 1 if a file is damaged or truncated, or if an earlier backup is
missing. Of an archive, it also prints the times that can be restored.`,
    settings: [JSON_OUTPUT],
    examples: ['keymesh backup verify monday.backup'],
    run: async (values, args) => (await import('./verify.ts')).verify(values, args)
  },
  {
    name: 'restore',
    copiesData: true,
    args: [['[FILE...]', FILES[1]]],
    summary: 'write a backup into a cluster, or return to an earlier moment',
    description: `Checks the backup, then writes its keys over those in the cluster. Other keys
stay. On a terminal, it asks before it overwrites keys or users, except with
--json or any redirection. The restore ends all locks and watches on the
restored range. For an incremental backup, earlier backups in the same directory
are found automatically. Files and tables stay consistent, and may be in use. An
interrupted restore can be run again.

A new cluster also gets the users, and then requires tokens if the backup's
cluster did. Any other cluster keeps its users, unless --with-users is given.

With --at, reads the cluster's history instead of a file. It writes only what
differs, deletes what was created since, and leaves locks and watches alone.
Other writers of the selection wait meanwhile. It is refused if a transaction
has written both inside and outside the selection. It prints the command that
undoes it.

An archive of "keymesh backup --follow" is restored into an empty cluster, up
to its end or to --at. The command prints the moment that it has reached.`,
    flags: [
      momentFor('restore'),
      flag('dryRun', 'with --at, list what would change, and write nothing'),
      count('limit', 'N', 'with --dry-run, list at most N changes (default 100)'),
      count('database', 'N', 'with --at, restore only this Redis database'),
      anyText('prefix', 'P', "restore only keys that begin with P (default: the backup's prefix)"),
      anyText('toPrefix', 'Q', 'replace the prefix P of each key with Q'),
      ...namesFor('restore'),
      setting('to', 'NAME', 'restore the table, folder or file under this name'),
      flag('deleteOthers', 'delete keys that have the prefix but are not in the backup'),
      flag('splitTransactions', 'with --at, restore even if a transaction then loses a part'),
      YES,
      flag(
        'withUsers',
        'restore the users even into a cluster that has its own, or with a selection'
      ),
      BASE64URL
    ],
    examples: [
      'keymesh restore --at 10m --table orders --dry-run',
      'keymesh restore tuesday.backup',
      'keymesh restore s3://backups/prod --at 2030-01-31T12:00:00Z',
      'keymesh restore monday.backup --prefix user: --to-prefix old/user:',
      'keymesh restore monday.backup --table users --to users_monday',
      'keymesh restore monday.backup --delete-others  # exactly the keys of the backup'
    ],
    run: async (invocation) => {
      if ((await import('./archive/location.ts')).namesArchive(invocation.args))
        return (await import('./archive/restore.ts')).restoreArchive(invocation)
      return invocation.values.has('at')
        ? (await import('./restore-moment.ts')).restoreMoment(invocation)
        : (await import('./restore.ts')).restore(invocation)
    }
  },
  {
    name: 'undo',
    summary: 'revert the transactions between two times, and keep later writes',
    description: `Reverts the writes of plain keys and table rows that the history has between two
times, while other programs keep writing. Each transaction is reverted whole or
not at all. One whose keys have changed since, or that also wrote outside the
selection, is skipped and listed, and the exit code is then 1. An interrupted
undo can be run again.

With --split-transactions, it reverts the selected keys of such a transaction
that have not changed since, and leaves its other keys as they are.`,
    flags: [
      setting('since', 'WHEN', 'the start of the mistake: 10m, a time with its zone, or a cursor'),
      setting('until', 'WHEN', 'its end, which is excluded (default: now)'),
      anyText('prefix', 'P', 'revert only transactions whose keys all begin with P'),
      setting('table', 'NAME', 'revert only this table; P is then the prefix of its store'),
      flag('splitTransactions', 'revert a part of a transaction that cannot be reverted whole'),
      flag('dryRun', 'list what would change, and write nothing'),
      count('limit', 'N', 'list at most N changes and N skipped transactions (default 100)'),
      YES,
      BASE64URL
    ],
    examples: [
      'keymesh undo --since 20m --until 15m --prefix price/ --dry-run',
      'keymesh undo --since 2030-01-31T12:00:00Z --until 2030-01-31T12:01:00Z --table orders'
    ],
    run: async (invocation) => (await import('./undo.ts')).undo(invocation)
  }
]
