/**
 * Creates a device file for the helper, which may not. The helper cannot open it: its directories are mounted with
 * `nodev`.
 */
import { closeSync, constants, fstatSync } from 'node:fs'
import { conflict, invalidArgument } from '../../shared/base/errors.ts'
import { makeNodeIn, ON_PATH, openEntry, toText, type Owner } from '../tree/index.ts'

const { S_IFMT, S_IFCHR, S_IFBLK } = constants

/** The arguments of a `NodeMaker`. An attacker may have chosen them. */
export interface DeviceToCreate {
  readonly name: string
  readonly fileType: number
  readonly device: number
}

/** One name, as a byte string. A character beyond a byte could become a slash. */
const NAME = /^[^/\0\u{100}-\u{10ffff}]+$/u

/**
 * @param owner the helper's ids on the host, so that it can set the attributes
 * @throws invalid-argument `bad-archive`; conflict `replaced-meanwhile`; the system's error
 */
export function createDevice(directory: number, { name, fileType, device }: DeviceToCreate, owner: Owner): void {
  if (typeof name !== 'string' || !NAME.test(name) || ![S_IFCHR, S_IFBLK].includes(fileType))
    throw invalidArgument('bad-archive', 'the name or the type of a device is invalid')
  makeNodeIn(directory, name, fileType, device)
  using opened = new DisposableStack()
  const fd = openEntry(directory, name)
  if (fd === undefined || (fstatSync(opened.adopt(fd, closeSync)).mode & S_IFMT) !== fileType)
    throw conflict('replaced-meanwhile', `cannot create "${toText(name)}": another process replaced it`)
  ON_PATH.chown(fd, owner.uid, owner.gid)
}
