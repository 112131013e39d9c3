/**
 * A closed loop: each of `callers` makes one call at a time until `ms` have passed. Resolves with
 * the number of calls, and rejects if one fails.
 */
export async function repeatFor(
  ms: number,
  callers: number,
  call: () => Promise<unknown>
): Promise<number> {
  const end = performance.now() + ms
  let calls = 0
  const caller = async (): Promise<void> => {
    for (; performance.now() < end; calls++) await call()
  }
  await Promise.all(Array.from({ length: callers }, caller))
  return calls
}
