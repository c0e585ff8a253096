"""What faults of real programs need from the operating system: connections, packets, process trees and disks."""
