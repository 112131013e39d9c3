import {
  contentEncoding,
  countField,
  json,
  PROBLEM,
  respondsWith,
  strictObject,
  text,
  textField,
  timeout,
  wholeNumber
} from './schemas.ts'
import type { Endpoints } from './types.ts'

export const LIST_LIMIT = wholeNumber(1, 10_000, 'For a folder: the maximum number of entries.', {
  default: 1_000
})

const FILE_FIELDS = {
  path: { type: 'string' },
  size: countField('The length in bytes.'),
  etag: textField('The ETag, without double quotes.'),
  type: textField('The media type.'),
  modified: { type: 'integer', description: 'When the file was written, in Unix ms.' },
  metadata: { type: 'object', additionalProperties: { type: 'string' } }
} as const

const name = textField('The path relative to the listed folder.')
const FILE_INFO = strictObject(Object.keys(FILE_FIELDS), FILE_FIELDS)
const LISTED_FILE = strictObject(['kind', 'name', ...Object.keys(FILE_FIELDS)], {
  kind: { type: 'string', const: 'file' },
  name,
  ...FILE_FIELDS
})
const LISTED_FOLDER = strictObject(['kind', 'name', 'path'], {
  kind: { type: 'string', const: 'folder' },
  name,
  path: FILE_FIELDS.path
})
const FOLDER_PAGE = strictObject(['entries'], {
  entries: { type: 'array', items: { oneOf: [LISTED_FILE, LISTED_FOLDER] } },
  next: textField('Present if more pages follow. Pass it as `after`.')
})

/** By their names in the OpenAPI document. */
export const FILE_SCHEMAS = {
  FileInfo: FILE_INFO,
  ListedFile: LISTED_FILE,
  ListedFolder: LISTED_FOLDER,
  FolderPage: FOLDER_PAGE
}

const etags = { type: 'string', title: 'a list of ETags, or *' } as const

const ownHeaders = {
  ETag: {
    description: 'The ETag of the file, in double quotes.',
    schema: { type: 'string', pattern: '^"[^"]+"$' }
  }
}

// Range and the date-based conditional headers are supported, but not listed here. Once a header is
// listed for one endpoint, all endpoints that do not list it reject it.
const COMMON = {
  path: '/v1/files/{path}',
  query: {
    prefix: {
      type: 'string',
      pattern: '^[^{]+$',
      title: 'a key prefix without braces, such as files/',
      description: 'The key prefix of the store; `files/` by default.'
    },
    timeout: {
      ...timeout,
      default: 30_000,
      description: 'The timeout in ms for each chunk, not for the whole transfer.'
    }
  },
  headers: {
    'if-match': { ...etags, description: 'Proceed only if the file has one of these ETags.' },
    'if-none-match': { ...etags, description: 'Proceed only if the file has none of these ETags.' }
  },
  errors: ['conflict', 'contention', 'undecodable', 'unavailable', 'timeout', 'unknown_outcome']
} as const

export const FILE_ENDPOINTS = {
  getFile: {
    ...COMMON,
    method: 'GET',
    head: true,
    summary: 'Read a file, or list a folder',
    description:
      'A path that is empty or ends with `/` names a folder. For a file, the headers Range, ' +
      'If-Range, If-Modified-Since and If-Unmodified-Since apply too.',
    query: {
      ...COMMON.query,
      recursive: {
        type: 'boolean',
        description: 'For a folder: also list the files in all subfolders.'
      },
      raw: { type: 'boolean', description: 'For a file: omit its Content-Encoding header.' },
      after: text('a path', 'For a folder: the `next` field of the previous page.'),
      limit: LIST_LIMIT
    },
    responses: {
      200: {
        description:
          'The content of the file. For a folder, JSON with `entries`, plus `next` if more ' +
          'pages follow.',
        content: ['*/*', {}],
        jsonSchema: { anyOf: [FOLDER_PAGE, { description: 'The content of a JSON file.' }] },
        ownHeaders
      },
      206: {
        description: 'The requested range of the file.',
        content: ['*/*', {}],
        ownHeaders
      },
      304: { description: 'The file has not changed.', ownHeaders },
      416: {
        description: 'The range begins after the end of the file.',
        content: ['application/json', PROBLEM]
      }
    },
    errors: ['not_found', 'conflict', 'undecodable', 'unavailable', 'timeout']
  },
  putFile: {
    ...COMMON,
    method: 'PUT',
    summary: 'Create or replace a file',
    headers: { ...COMMON.headers, 'content-encoding': contentEncoding },
    body: { type: 'bytes', description: 'The content, of any size. Its Content-Type is stored.' },
    responses: {
      200: {
        description: 'The file is durable on a majority of the replicas.',
        content: json(FILE_INFO),
        ownHeaders
      }
    }
  },
  deleteFile: {
    ...COMMON,
    method: 'DELETE',
    summary: 'Delete a file',
    responses: respondsWith(
      'Whether the file existed.',
      strictObject(['existed'], { existed: { type: 'boolean' } })
    )
  }
} as const satisfies Endpoints
