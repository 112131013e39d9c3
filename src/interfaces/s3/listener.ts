import type { Certificates } from '../../base/transport/tls/certificates.ts'
import { STARTING_BACKEND } from '../backend/backend.ts'
import { Connections } from '../http/connections.ts'
import { countUnsent } from '../http/output/response-output.ts'
import { RequestPipeline } from '../http/pipeline.ts'
import { type HttpServer, openServer } from '../http/server.ts'
import { type HandlerOptions, S3Handler } from './handler.ts'

export interface S3Options extends HandlerOptions {
  readonly host: string
  readonly port: number
  readonly certificates: Certificates | undefined
  /** This listener's share of the file descriptors. */
  readonly socketsMax: number
}

export type S3Server = Pick<HttpServer, 'url' | 'serve' | 'stop'>

const CONNECTIONS_MAX = 2_500

/** Rejects if it cannot listen. */
export async function startS3Server(options: S3Options): Promise<S3Server> {
  const { host, port, certificates } = options
  let handler = new S3Handler(STARTING_BACKEND, options)
  let { output } = STARTING_BACKEND
  // Listings are large, so the reads of a connection run one at a time.
  const pipeline = new RequestPipeline({
    readsMax: 1,
    onWritten: (response) => countUnsent(output, response, 's3')
  })
  const server = openServer(certificates, (request, response) => {
    pipeline.enqueue(request, response, () => void handler.handle(request, response))
  })
  // Keep Node.js from sending 100 Continue before the request has been checked.
  server.on('checkContinue', (request, response) => server.emit('request', request, response))
  // Any other expectation is optional (RFC 9110, 10.1.1), and S3 clients count on that.
  server.on('checkExpectation', (request, response) => {
    request.headers.expect = undefined
    server.emit('request', request, response)
  })
  // No limit on the total time of an upload. `Transfers` ends one that stalls.
  server.requestTimeout = 0
  const connections = new Connections(server, pipeline)
  return {
    url: await connections.listen({ host, port }, Math.min(CONNECTIONS_MAX, options.socketsMax)),
    serve: (backend) => {
      output = backend.output
      handler = new S3Handler(backend, options)
    },
    stop: (graceMs) => connections.end(graceMs)
  }
}
