"""A board with MicroPython and umqtt.simple, which has keepalive 0 and does not reconnect by itself."""

import select
import sys
import time

from umqtt.simple import MQTTClient

name, host, user, password = sys.argv[1:]
topic = ("house/" + name + "/count").encode()


class Client(MQTTClient):
    def wait_msg(self):
        """Give up after five seconds, as a board's watchdog does. umqtt would wait for ever for a dead broker."""
        poller = select.poll()
        poller.register(self.sock, select.POLLIN)
        if not poller.poll(5_000):
            raise OSError("no answer")
        return super().wait_msg()


number = 1
while True:
    client = Client(name, host, user=user, password=password)
    client.set_callback(lambda _, payload: print("got", payload.decode()))
    try:
        client.connect()
        client.subscribe(topic)
        while True:
            client.publish(topic, str(number), qos=1)
            print("acked", number)
            number += 1
            time.sleep(0.2)
    except Exception as error:  # noqa: BLE001 - umqtt raises IndexError and AssertionError for a closed connection
        print("error:", repr(error))
        client.sock.close()
        time.sleep(1)
