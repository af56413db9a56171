/**
 * Reads, rotates and forwards the logs of containers. conmon writes each log to a file.
 *
 * Promises: this file is the only source, so a restart of this process neither loses nor duplicates lines. A reader
 * needs one block of memory, whatever the size of the log. Rotation hides no lines from readers.
 */
export { chosenAttributes, fillTag, logAttributes } from './attributes.ts'
export { LOG_DRIVERS, planLog, type LogPlan } from './driver.ts'
export { listLogFiles } from './files.ts'
export { formatTimestampNs, parseTimestampNs } from './format.ts'
export { LogForwarder } from './forwarder.ts'
export { joinedLines, MAX_LINE_BYTES, MAX_MESSAGE_BYTES, wholeLines } from './messages.ts'
export { readLog, type LogReadOptions } from './read.ts'
export { maybeRotate } from './rotate.ts'
export { openLogTarget, type LogOrigin, type LogTarget } from './targets/index.ts'
