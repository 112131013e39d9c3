import { READ_AT } from '../client-settings.ts'
import type { CliCommand } from '../command-spec.ts'
import { anyText, choice, flag, type Setting, setting } from '../settings.ts'

const format = (help: string, ...others: string[]): Setting => ({
  ...choice('format', ['jsonl', 'csv', ...others], help),
  value: 'FORMAT'
})

export const TRANSFER_COMMANDS: readonly CliCommand[] = [
  {
    name: 'export',
    args: [['[FILE]', 'the file to write; .gz compresses (default: standard output)']],
    summary: 'write keys as JSON lines or CSV',
    description: `Writes keys, values and expiry times in a form that you can read, edit and
import. It shows all keys at one moment, and omits leased keys. Exits with 1 if
it has to leave out other data.`,
    flags: [
      anyText('prefix', 'P', 'export only keys that begin with P'),
      format('output format (default jsonl; csv for .csv and .csv.gz)'),
      setting('key', 'FIELD', 'write a CSV column for each field, with the key in FIELD'),
      READ_AT
    ],
    examples: [
      'keymesh export --prefix user: users.jsonl.gz',
      'keymesh export --prefix user: --key id users.csv'
    ],
    run: async (invocation) => (await import('./export.ts')).exportKeys(invocation)
  },
  {
    name: 'import',
    args: [['[FILE]', 'JSON or CSV, plain or in gzip (default: standard input)']],
    summary: 'read keys from JSON lines, CSV or Redis',
    description: `Checks every line, then writes the keys over those in the cluster. If a line is
invalid, nothing is written. An interrupted import can be run again. With --from
redis://HOST:PORT, copies the keys of a Redis server with their types and TTLs.
Exits with 1 if it has to leave something out, such as a repeated key.`,
    flags: [
      setting('from', 'URL', 'import from a Redis server instead of a file'),
      setting('key', 'FIELD', 'use this field as the key, and store the whole row as JSON'),
      anyText('prefix', 'P', 'import only keys that begin with P'),
      anyText('toPrefix', 'Q', 'prepend Q to each key; if --prefix is given, Q replaces P'),
      format('input format (default: detected)', 'object'),
      setting('encoding', 'NAME', 'character encoding, such as windows-1252 (default UTF-8)'),
      flag('strings', 'store text values as the client stores strings; not for exports'),
      flag('dryRun', 'check the input without connecting to the cluster')
    ],
    examples: [
      'keymesh import --dry-run users.jsonl',
      'keymesh import --to-prefix copy/ users.csv'
    ],
    run: async (invocation) =>
      invocation.values.get('from') === undefined &&
      !/^rediss?:\/\//i.test(invocation.args[0] ?? '')
        ? (await import('./import.ts')).importFile(invocation)
        : (await import('../redis/import.ts')).importRedis(invocation)
  }
]
