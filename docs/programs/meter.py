"""raftberry kv lock plant/meter --ttl 5s -- python3 meter.py HOST [PORT]"""

import sys, time

from pymodbus import ModbusException
from pymodbus.client import ModbusTcpClient
from raftberry_grpc import Client

REGISTERS = {"voltage": 0, "power": 12, "energy": 342}  # from the meter's manual, counted from 0
meter = ModbusTcpClient(sys.argv[1], port=int(sys.argv[2]) if sys.argv[2:] else 502, timeout=1, retries=0)


def read(address):
    answer = meter.read_input_registers(address, count=2, device_id=1)
    if answer.isError():
        raise ModbusException(f"register {address} is refused: {answer}")
    return meter.convert_from_registers(answer.registers, meter.DATATYPE.FLOAT32)


with Client(flush_interval_s=0) as client:
    while True:
        try:
            client.write("meter", {name: read(address) for name, address in REGISTERS.items()})
        except (ModbusException, OSError) as error:  # leave a gap, and never repeat an old value
            print(error, file=sys.stderr)
            meter.close()  # the next read connects anew
        time.sleep(1)
