/** PostgreSQL and MariaDB keep every acknowledged row. test/long/databases.test.ts repeats this twenty times. */
import { testPlannedChanges } from '../kit/database-rounds.ts'

testPlannedChanges({ name: 'e2db', rounds: 1 })
