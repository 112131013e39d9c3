import { READ_AT } from '../client-settings.ts'
import type { CliCommand } from '../command-spec.ts'
import { anyText, count, flag } from '../settings.ts'

const PREFIX = anyText('prefix', 'P', 'the prefix that was passed to openTables (default tables/)')
const TABLE = ['TABLE', 'the name of the table'] as const

export const TABLE_COMMANDS: readonly CliCommand[] = [
  {
    name: 'table list',
    summary: 'list the tables and their indexes',
    description: 'Lists the tables that programs have created with keymesh/tables.',
    flags: [PREFIX],
    examples: ['keymesh table list'],
    run: async (invocation) => (await import('./catalogue.ts')).list(invocation)
  },
  {
    name: 'table rows',
    args: [TABLE],
    summary: 'print the rows of a table',
    description: 'Prints the rows of one moment as lines of JSON, ordered by primary key.',
    flags: [
      PREFIX,
      count('limit', 'N', 'print at most N rows'),
      flag('reverse', 'print the rows in descending order')
    ],
    examples: ['keymesh table rows orders --limit 10'],
    run: async (invocation) => (await import('./rows.ts')).rows(invocation)
  },
  {
    name: 'table drop',
    args: [TABLE],
    summary: 'remove a table with its rows',
    description: 'Removes a table with its rows. Run it again if it was interrupted.',
    flags: [PREFIX, flag('yes', 'do not ask first')],
    examples: ['keymesh table drop orders'],
    run: async (invocation) => (await import('./catalogue.ts')).dropTable(invocation)
  },
  {
    name: 'table drop-index',
    args: [TABLE, ['INDEX', 'the name of the index']],
    summary: 'remove an index',
    description: `Removes an index while programs continue to write. A program that still defines
the index builds it again when it starts. Run the command again if it was
interrupted. Exits with 1 if there is no such index.`,
    flags: [PREFIX],
    examples: ['keymesh table drop-index orders byStatus'],
    run: async (invocation) => (await import('./catalogue.ts')).drop(invocation)
  },
  {
    name: 'table check',
    args: [['[TABLE]', 'the name of the table (default: all tables)']],
    summary: 'compare the rows of tables with their indexes',
    description: `Reads all rows and index entries. Reports rows that share a unique value, missing
and outdated entries, and keys that do not fit the catalogue. Exits with 1 if a
problem remains. Programs may write meanwhile.`,
    flags: [PREFIX, flag('repair', 'correct the indexes; no row is changed or deleted')],
    examples: ['keymesh table check', 'keymesh table check orders --repair'],
    run: async (invocation) => (await import('./check.ts')).check(invocation)
  },
  {
    name: 'sql',
    args: [['QUERY', "one SELECT statement in SQLite's dialect"]],
    summary: 'query a local copy of tables with SQL',
    description: `Copies the tables that the query names into a temporary SQLite database, and
runs the query there. The copy is read-only, shows all tables at one moment,
and must fit on this machine's disk.`,
    flags: [PREFIX, READ_AT],
    examples: ["keymesh sql 'SELECT status, count(*) FROM orders GROUP BY status'"],
    run: async (invocation) => (await import('./sql.ts')).sql(invocation)
  }
]
