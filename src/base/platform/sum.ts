export function sumOf<T>(items: Iterable<T>, amountOf: (item: T) => number): number {
  let total = 0
  for (const item of items) total += amountOf(item)
  return total
}

export const sum = (values: Iterable<number>): number => sumOf(values, (value) => value)
