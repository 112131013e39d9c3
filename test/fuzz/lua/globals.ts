import { BASE_FUNCTIONS } from '../../../src/redis/lua/library/base.ts'
import { mathLibrary, Rand48 } from '../../../src/redis/lua/library/math.ts'
import { STRING_LIBRARY } from '../../../src/redis/lua/library/string.ts'
import { TABLE_LIBRARY } from '../../../src/redis/lua/library/table.ts'
import { Table } from '../../../src/redis/lua/values.ts'

/** The part of the standard library that the generated programs use. */
export const GLOBALS = Table.of({
  ...BASE_FUNCTIONS,
  math: mathLibrary(() => new Rand48(0)),
  string: STRING_LIBRARY,
  table: TABLE_LIBRARY
}).freeze()
