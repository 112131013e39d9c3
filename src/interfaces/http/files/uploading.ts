import type { Socket } from 'node:net'

/**
 * The connections on which a file is arriving. The server's time limit for a whole request does not
 * apply to them; they have a limit on pauses instead.
 */
export const uploading = new WeakSet<Socket>()
