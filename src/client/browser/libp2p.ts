import { invalid } from '../../base/protocol/errors.ts'
import type { Connector } from '../connectors/connector.ts'

/** Replaces connectors/libp2p.ts in the browser build. */
export function libp2pConnector(): Connector {
  throw invalid(
    'seeds must be the wss:// or ws:// URL of an HTTP address, because this is the browser build ' +
      'of KeyMesh. In a test, use the environment "node" instead of "jsdom"'
  )
}
