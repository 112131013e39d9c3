import { once } from 'node:events'
import { get as getHttp, type IncomingMessage } from 'node:http'
import { get as getHttps, type RequestOptions } from 'node:https'

const RESPONSE_BYTES_MAX = 65_536

/** Sends a GET request. A long body is cut off. */
export async function getText(
  url: URL,
  options: RequestOptions
): Promise<{ readonly response: IncomingMessage; readonly text: string }> {
  const request = (url.protocol === 'https:' ? getHttps : getHttp)(url, options)
  const [response] = (await once(request, 'response')) as [IncomingMessage]
  request.on('error', (error) => response.destroy(error))
  let text = ''
  for await (const chunk of response.setEncoding('utf8')) {
    text += chunk
    if (text.length > RESPONSE_BYTES_MAX) break
  }
  return { response, text }
}
