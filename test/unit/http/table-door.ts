import { type HttpServer, startHttpServer } from '../../../src/http/server.ts'
import { silentLogger } from '../../../src/platform/logger.ts'
import { FakeBackend } from './table-calls.ts'

/** Starts an HTTP server with a `FakeBackend` on a free loopback port. */
export async function startTestServer(): Promise<{ server: HttpServer; backend: FakeBackend }> {
  const backend = new FakeBackend()
  const address = { host: '127.0.0.1', port: 0 }
  const server = await startHttpServer({ address, token: undefined, logger: silentLogger })
  server.serve(backend)
  return { server, backend }
}
