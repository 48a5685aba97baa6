"""A gRPC service for the tests of canaries. Its environment says how often it fails."""

import os
import random
from concurrent.futures import ThreadPoolExecutor

import grpc


def pay(order, context):
    context.send_initial_metadata(())
    if random.random() < float(os.environ["FAILING"]):
        context.abort(grpc.StatusCode.INTERNAL, "no tax region")
    return order


methods = {"Pay": grpc.unary_unary_rpc_method_handler(pay)}
handler = grpc.method_handlers_generic_handler("shop.Cart", methods)
server = grpc.server(ThreadPoolExecutor(4), [handler])
server.add_insecure_port("{ADDRESS}:{PORT}".format(**os.environ))
server.start()
server.wait_for_termination()
