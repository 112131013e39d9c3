import { BASE_FUNCTIONS } from '../../../src/interfaces/redis/lua/library/base.ts'
import { mathLibrary, Rand48 } from '../../../src/interfaces/redis/lua/library/math.ts'
import { STRING_LIBRARY } from '../../../src/interfaces/redis/lua/library/string.ts'
import { TABLE_LIBRARY } from '../../../src/interfaces/redis/lua/library/table.ts'
import { Table } from '../../../src/interfaces/redis/lua/values.ts'

/** The part of the standard library that the generated programs use. */
export const GLOBALS = Table.of({
  ...BASE_FUNCTIONS,
  math: mathLibrary(() => new Rand48(0)),
  string: STRING_LIBRARY,
  table: TABLE_LIBRARY
}).freeze()
