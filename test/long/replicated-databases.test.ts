/**
 * PostgreSQL and MariaDB on replicated volumes, through drains, moves, updates and power cuts. ESSAIM_TEST_ROUNDS sets
 * the number of rounds (default 20).
 */
import { testReplicatedDatabases } from '../kit/power-cuts.ts'

testReplicatedDatabases('longrepl', Number(process.env['ESSAIM_TEST_ROUNDS'] ?? 20))
