/** The items from index `first` on, followed by the earlier ones. The index wraps around. */
export const rotated = <T>(items: readonly T[], first: number): T[] =>
  items.map((_, i) => items[(first + i) % items.length] as T)
