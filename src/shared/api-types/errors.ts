/** Errors of the API. Their body is Docker's, and has only a message. */

/** Has the code of an error, for programs. The status 404 has none, so that hidden objects look like missing ones. */
export const ERROR_CODE_HEADER = 'essaim-error-code'

/** The `Problem` of a node's proxy until its first start. It passes by itself. */
export const PROXY_NOT_STARTED = 'the proxy has not started yet'
