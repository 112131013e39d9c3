// qlobber has no type declarations. These cover the parts that src/layers/aedes uses.

interface Options {
  separator: string
  wildcard_one: string
  wildcard_some: string
  match_empty_levels: boolean
}

interface Matcher<T, Matches> {
  add(filter: string, value: T): void
  remove(filter: string, value?: T): void
  match(topic: string): Matches
  clear(): void
}

export const Qlobber: new <T>(options: Options) => Matcher<T, readonly T[]>
export const QlobberDedup: new <T>(options: Options) => Matcher<T, ReadonlySet<T>>
