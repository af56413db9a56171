/** The thread that runs the calls of `MetricsDatabase`. */
import { parentPort, workerData } from 'node:worker_threads'
import { toFailedReply, type DatabaseCall, type DatabaseReply, type DatabaseSettings } from '../database-thread.ts'
import { MetricsDatabase } from './database.ts'

function run({ name, parameters }: DatabaseCall): DatabaseReply {
  const database = new MetricsDatabase((workerData as DatabaseSettings).path)
  try {
    return { result: Reflect.apply(database[name as keyof MetricsDatabase], database, parameters) as unknown }
  } catch (error) {
    return toFailedReply(error)
  }
}

parentPort?.on('message', (call: DatabaseCall) => parentPort?.postMessage(run(call)))
