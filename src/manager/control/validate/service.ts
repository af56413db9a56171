export { validateServiceSpec } from '../../../shared/validation/service.ts'
