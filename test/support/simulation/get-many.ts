import { list } from '../../../src/base/protocol/encoding/layout.ts'
import { ENCODED_READ, KEYS } from '../../../src/base/protocol/reads/get-many.ts'
import type { Answer } from '../../../src/client/routing/calls/call.ts'
import { CALLS } from '../../../src/client/routing/calls/call-kinds.ts'
import type { CallOperation } from '../../../src/client/routing/calls/types.ts'

// Only clients of 0.6.0 send `get-many`, so the tests teach it to the router.

type GetMany = { readonly keys: readonly Uint8Array[] }

Object.assign(CALLS, {
  'get-many': {
    ...CALLS['log-read'],
    request: 'get-many',
    target: ({ keys }: GetMany) => keys[0],
    encode: ({ keys }: GetMany) => KEYS.encode(keys),
    decode: ({ reply: { applied, body }, route: { group } }: Answer<'log-read'>) => {
      const reads = list(Number.MAX_SAFE_INTEGER, ENCODED_READ).decode(body)
      return { ok: true, kind: 'get-many', group, applied, reads }
    }
  }
})

export const getMany = (keys: GetMany['keys']) =>
  ({ kind: 'get-many', keys }) as unknown as CallOperation
