export { type IssueOptions, issueToken } from './issue.ts'
