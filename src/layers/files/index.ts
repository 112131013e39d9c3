export type {
  CollectOptions,
  DeleteFileOptions,
  FileCallOptions,
  FileContent,
  FileInfo,
  Files,
  FilesOptions,
  FolderEntry,
  ListFilesOptions,
  ReadFileOptions,
  StoredFile,
  WriteFileOptions
} from './api.ts'
export { openFiles } from './files.ts'
