/** True under `npm run test:long`, which sets KEYMESH_LONG=1. */
export const IS_LONG = process.env.KEYMESH_LONG === '1'

/** Returns `short` under `npm test` and `long` under `npm run test:long`. */
export function scaled<T>(short: T, long: T): T {
  return IS_LONG ? long : short
}
