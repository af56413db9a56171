/** PostgreSQL and MariaDB on replicated volumes. test/long/replicated-databases.test.ts repeats this twenty times. */
import { testReplicatedDatabases } from '../kit/power-cuts.ts'

testReplicatedDatabases('e2rdb', 1)
