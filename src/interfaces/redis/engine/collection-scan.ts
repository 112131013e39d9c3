import type { ByteString } from '../../../client/redis/reply.ts'
import { ArgumentReader, commandName, fail, integer, SYNTAX_ERROR } from './arguments.ts'
import type { Implementation } from './definition.ts'
import { matchesGlob } from './glob.ts'
import type { Keyspace } from './keyspace.ts'
import { UINT64_MAX } from './numbers.ts'
import type { ScanPage } from './values/dictionary.ts'

interface Scannable<T> {
  scan(cursor: number, count: number): ScanPage<T>
}

/**
 * Implements HSCAN, SSCAN or ZSCAN. `show` returns an item's name, followed by its value if any.
 */
export function scanCommand<T>(
  open: (db: Keyspace, key: ByteString) => Scannable<T> | undefined,
  show: (item: T) => readonly [ByteString, ...ByteString[]]
): Implementation {
  return (db, args) => {
    const [, key, cursor] = args
    if (!/^\+?\d{1,20}$/.test(cursor) || BigInt(cursor) > UINT64_MAX) fail('ERR invalid cursor')
    const collection = open(db, key)
    if (collection === undefined) return ['0', []]
    let pattern = '*'
    let count = 10
    let omitsValues = false
    for (const reader = new ArgumentReader(args, 3); reader.remaining > 0;) {
      if (reader.accept('match')) pattern = reader.next()
      else if (reader.accept('count')) count = integer(reader.next())
      else if (commandName(args) === 'hscan' && reader.accept('novalues')) omitsValues = true
      else reader.end()
      if (count < 1) fail(SYNTAX_ERROR)
    }
    const page = collection.scan(Number(cursor), count)
    const found = page.items.map(show).filter(([name]) => {
      db.charge((pattern.length * name.length) / 4)
      return matchesGlob(pattern, name)
    })
    return [String(page.cursor), omitsValues ? found.map(([name]) => name) : found.flat()]
  }
}
