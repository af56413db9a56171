/** The thread that runs the calls of `DatabaseThread`. After corruption, the next call starts a new file. */
import { parentPort, workerData } from 'node:worker_threads'
import { messageOf } from '../../shared/base/errors.ts'
import { toFailedReply, type DatabaseCall, type DatabaseReply } from './database-thread.ts'
import { setAside, HistoryDatabase, type HistorySettings } from './database.ts'
import { isCorruption } from './sqlite.ts'

let database: HistoryDatabase | undefined

function run({ name, parameters }: DatabaseCall): DatabaseReply {
  const { path, maxBytes } = workerData as HistorySettings
  try {
    database ??= new HistoryDatabase(path, maxBytes)
    return { result: Reflect.apply(database[name as keyof HistoryDatabase], database, parameters) as unknown }
  } catch (error) {
    if (!isCorruption(error)) return toFailedReply(error)
    database?.close()
    database = undefined
    setAside(path)
    return { error: `${messageOf(error)}; the file was renamed to ${path}.damaged` }
  }
}

parentPort?.on('message', (call: DatabaseCall) => parentPort?.postMessage(run(call)))
