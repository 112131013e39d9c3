import type { Socket } from 'node:net'

/**
 * The connections on which a file is arriving, or a body that had to wait for the input budget. The
 * server's time limit for a whole request does not apply to them; they have limits of their own.
 */
export const uploading = new WeakSet<Socket>()
