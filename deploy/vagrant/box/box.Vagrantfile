# -*- mode: ruby -*-
# The settings that every machine from this box needs.
require 'json'

architecture = JSON.parse(File.read(File.join(__dir__, 'metadata.json')))['architecture']

Vagrant.configure('2') do |config|
  config.vm.synced_folder '.', '/vagrant', disabled: true

  config.vm.provider :virtualbox do |virtualbox|
    virtualbox.check_guest_additions = false
    virtualbox.functional_vboxsf = false
    # With two kinds of adapters, their names would depend on which driver loads first.
    virtualbox.default_nic_type = '82540EM'
  end

  # The defaults of vagrant-libvirt describe a PC.
  if architecture == 'arm64'
    config.vm.provider :libvirt do |libvirt|
      libvirt.machine_arch = 'aarch64'
      libvirt.machine_type = 'virt'
      libvirt.cpu_mode = 'host-passthrough'
      libvirt.loader = '/usr/share/AAVMF/AAVMF_CODE.fd'
      libvirt.features = []
      libvirt.inputs = []
      libvirt.graphics_type = 'none'
    end
  end
end
