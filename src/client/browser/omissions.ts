import { invalid } from '../../base/protocol/errors.ts'

// Replaces the modules that the browser build omits to stay small.

export const INTERNAL_CODECS = {}

export const INTERNAL_CALLS = {}

export const readViewHealth = () => ({})

export const openSnapshot = (): Promise<never> =>
  Promise.reject(invalid('the browser build has no snapshots; use getMany() or transaction()'))
