// What an application needs of a store. Values are JSON, and every prefix ends with a slash.

export interface Row<Value = unknown> {
  readonly key: string
  readonly value: Value
}

export interface Scan {
  readonly prefix: string
  /** The lowest key. Default: the prefix. */
  readonly start?: string
  readonly limit?: number
  readonly reverse?: boolean
}

/** The value of each key of a list, or undefined for a missing key. */
export type Found<Values extends readonly unknown[]> = {
  [Index in keyof Values]: Values[Index] | undefined
}

/** One attempt of a transaction. It must not read or increment a key that it has written. */
export interface Transaction {
  getMany<Values extends readonly unknown[]>(keys: readonly string[]): Promise<Found<Values>>
  scan<Value>(scan: Scan): Promise<Row<Value>[]>
  put(key: string, value: unknown): void
  delete(key: string): void
  increment(key: string, by: number): void
}

export interface Database {
  /** Commits serializably, and calls `run` again after a conflict. If `run` throws, so does this. */
  transaction<Result>(run: (tx: Transaction) => Promise<Result>): Promise<Result>
  putAll(rows: readonly Row[]): Promise<unknown>
  /** Any number of rows in the order of their keys, while no transaction runs. */
  readAll<Value>(prefix: string): Promise<Row<Value>[]>
  /** Names a failure of the store. Undefined for any other error. */
  codeOf(error: unknown): string | undefined
}

/** Reads keys that the application's invariants say exist. */
export async function getExisting<Values extends readonly unknown[]>(
  tx: Transaction,
  keys: readonly string[]
): Promise<Values> {
  const values = await tx.getMany<unknown[]>(keys)
  const missing = values.indexOf(undefined)
  if (missing >= 0) throw new Error(`a transaction did not find ${keys[missing]}`)
  return values as readonly unknown[] as Values
}
