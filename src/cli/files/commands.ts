import { CLIENT_SETTINGS } from '../client-settings.ts'
import type { ClientCommand } from '../command-spec.ts'
import { S3_MASTER_KEY_FILE } from '../node/start-settings.ts'
import { flag, setting } from '../settings.ts'

const PREFIX = setting('prefix', 'P', 'key prefix of the file store (default files/)')
const IF_MATCH = setting('ifMatch', 'ETAG', 'proceed only if the stored file has this ETag')

export const FILE_COMMANDS: readonly ClientCommand[] = [
  {
    name: 'files put',
    args: [
      ['FILE', 'the local file, or - for standard input'],
      [
        '[PATH]',
        'the destination path, or a folder that exists or ends with / (default: the name of FILE)'
      ]
    ],
    summary: 'upload a file',
    description: `Stores a file of any size. An existing file is replaced only when the upload is
complete.`,
    flags: [
      setting('type', 'TYPE', 'media type (default: derived from the extension of PATH)'),
      IF_MATCH,
      flag('ifAbsent', 'proceed only if PATH does not exist'),
      PREFIX
    ],
    examples: ['echo hello | keymesh files put - notes/hello.txt'],
    run: async (invocation) => (await import('./transfer.ts')).put(invocation)
  },
  {
    name: 'files get',
    args: [
      ['PATH', 'the file in the store'],
      ['[FILE]', 'the local file or directory (default: standard output)']
    ],
    summary: 'download a file',
    description: `Reads a file and verifies each chunk. FILE is replaced only when the download is
complete. Exits with 1 if PATH does not exist.`,
    flags: [PREFIX],
    examples: ['keymesh files get notes/hello.txt hello.txt'],
    run: async (invocation) => (await import('./transfer.ts')).get(invocation)
  },
  {
    name: 'files list',
    args: [['[FOLDER]', 'the folder, or one file (default: the root)']],
    summary: 'list a folder',
    description: 'Prints the time, size in bytes and path of each entry, one per line.',
    flags: [flag('recursive', 'also list the files in all subfolders'), PREFIX],
    examples: ['keymesh files list notes'],
    run: async (invocation) => (await import('./manage.ts')).list(invocation)
  },
  {
    name: 'files delete',
    args: [['PATH', 'the file in the store']],
    summary: 'delete a file',
    description: 'Deletes a file. Exits with 1 if it does not exist.',
    flags: [
      IF_MATCH,
      flag('immediate', 'free the space now; downloads of the file may fail'),
      PREFIX
    ],
    examples: ['keymesh files delete notes/hello.txt'],
    run: async (invocation) => (await import('./manage.ts')).remove(invocation)
  },
  {
    name: 'files collect',
    summary: 'delete unused chunks',
    description: `Deletes the chunks of files that were replaced, deleted or abandoned at least
ten minutes ago. Nodes and writers also do this automatically.`,
    flags: [
      flag(
        'immediate',
        'include files that were just replaced or deleted; downloads of them may fail'
      ),
      PREFIX
    ],
    examples: ['keymesh files collect --immediate'],
    run: async (invocation) => (await import('./manage.ts')).collect(invocation)
  },
  {
    name: 'files check',
    summary: 'find damaged and endangered files',
    description: `Reads every file. Reports files that are damaged, that share chunks or whose
chunks are marked for deletion, and chunks that nothing refers to. Exits with 1
if a problem remains. The store may be in use meanwhile.`,
    flags: [
      flag('repair', 'give endangered files their own chunks, and release unused chunks'),
      PREFIX
    ],
    examples: ['keymesh files check --repair'],
    run: async (invocation) => (await import('./check.ts')).check(invocation)
  },
  {
    name: 's3 add-key',
    summary: 'create an access key',
    description: `Creates an S3 access key, stores it encrypted, and prints it once as shell
variables. A key without --user works only while authentication is disabled.`,
    settings: [...CLIENT_SETTINGS, S3_MASTER_KEY_FILE],
    flags: [setting('user', 'NAME', 'give the access key the permissions of this user'), PREFIX],
    examples: ['keymesh s3 add-key --s3-master-key-file s3.key > s3.env'],
    run: async (invocation) => (await import('./access-keys.ts')).add(invocation)
  },
  {
    name: 's3 list-keys',
    summary: 'list the access keys',
    description: 'Prints the id, user, file store and creation time of each S3 access key.',
    examples: ['keymesh s3 list-keys'],
    run: async (invocation) => (await import('./access-keys.ts')).list(invocation)
  },
  {
    name: 's3 remove-key',
    args: [['ID', 'the id of the access key']],
    summary: 'remove an access key',
    description: `Removes an access key. All nodes then refuse the key and any URLs presigned with
it.`,
    examples: ['keymesh s3 remove-key KM3F9A0C51D27E64B8A1'],
    run: async (invocation) => (await import('./access-keys.ts')).remove(invocation)
  }
]

export const FILE_GROUPS = { files: 'store and read files', s3: 'manage S3 access keys' }
